//! Events are read from the core API. It has those of `events.k8s.io` too, and Kubernetes' own roles allow only it.

use k8s_openapi::{api::core::v1::Event, jiff::Timestamp};

/// When the Event last happened. Writers of the two APIs fill different fields.
pub(crate) fn last_seen(event: &Event) -> Option<Timestamp> {
    let series = event.series.as_ref().and_then(|series| Some(series.last_observed_time.as_ref()?.0));
    series.or(event.event_time.as_ref().map(|t| t.0)).or(event.last_timestamp.as_ref().map(|t| t.0))
}
