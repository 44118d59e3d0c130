//! Converts the target, and what is recorded with it, between core's values and the status.

use etcd_operator_api::{
    BrokenLinkStatus, EtcdCluster, EtcdClusterStatus, EtcdOptions, LastGoodStatus, ObservedClusterSpec,
    RollbackStatus, VolumeReplacementStatus, bytes,
};
use etcd_operator_core::{
    disk::DEFAULT_QUOTA,
    record::{BrokenLink, ClusterRecord, Derived, LastGood, Rollback},
    spec::Blueprint,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::resources::spec_diff;

pub(super) fn derived(status: &EtcdClusterStatus) -> Derived {
    let number = |number: Option<i64>| u64::try_from(number?).ok().filter(|number| *number > 0);
    Derived {
        quota: number(status.derived_quota_bytes),
        snapshot_count: number(status.derived_snapshot_count),
    }
}

pub(super) fn last_good(status: &EtcdClusterStatus) -> Option<Box<LastGood>> {
    let good = status.last_good.as_ref()?;
    Some(Box::new(LastGood {
        blueprint: spec_diff::blueprint(&good.spec),
        failing: good.failing_members.iter().map(|name| name.as_str().into()).collect(),
        rollback: good.rollback.as_ref().map(|rollback| Rollback {
            generation: rollback.generation.unsigned_abs(),
            restart: rollback.restarted_at.clone(),
            member: rollback.member.as_str().into(),
            why: rollback.message.clone(),
        }),
    }))
}

pub(super) fn broken_links(status: &EtcdClusterStatus) -> Vec<BrokenLink> {
    let link =
        |link: &BrokenLinkStatus| BrokenLink { from: link.from.as_str().into(), to: link.to.as_str().into() };
    status.broken_links.iter().map(link).collect()
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Writes the target and what belongs to it.
pub(super) fn write(object: &EtcdCluster, record: &ClusterRecord, status: &mut EtcdClusterStatus) {
    let spec = ObservedClusterSpec::from(&object.spec);
    let (observed, good) = (status.observed.take(), status.last_good.take().map(|good| good.spec));
    let sources: Vec<&ObservedClusterSpec> =
        [Some(&spec), observed.as_ref(), good.as_ref()].into_iter().flatten().collect();
    status.observed = record.target.as_ref().map(|target| {
        let replicas = i32::try_from(target.replicas).unwrap_or(i32::MAX);
        ObservedClusterSpec { replicas, ..spelled(&target.blueprint, &spec, &sources) }
    });
    status.last_good = record.last_good.as_deref().map(|last| LastGoodStatus {
        spec: good.clone().or_else(|| observed.clone()).unwrap_or_else(|| spec.clone()),
        failing_members: last.failing.iter().map(ToString::to_string).collect(),
        rollback: last.rollback.as_ref().map(|rollback| RollbackStatus {
            generation: signed(rollback.generation),
            restarted_at: rollback.restart.clone(),
            member: rollback.member.to_string(),
            message: rollback.why.clone(),
        }),
    });
    status.derived_quota_bytes = record.derived.quota.map(signed);
    status.derived_snapshot_count = record.derived.snapshot_count.map(signed);
    status.volume_replacement = record.volume_replacement.as_ref().map(|r| VolumeReplacementStatus {
        size_bytes: signed(r.size),
        storage_class_name: r.class.clone(),
        smaller: r.smaller,
    });
    let link = |link: &BrokenLink| BrokenLinkStatus { from: link.from.to_string(), to: link.to.to_string() };
    status.broken_links = record.broken_links.iter().map(link).collect();
}

/// The blueprint as a spec. Core compares normalized texts, so each such part is copied from the first source that has it.
fn spelled(
    blueprint: &Blueprint,
    spec: &ObservedClusterSpec,
    sources: &[&ObservedClusterSpec],
) -> ObservedClusterSpec {
    let of_spec = spec_diff::blueprint(spec);
    let source = |has: fn(&Blueprint, &Blueprint) -> bool| match has(&of_spec, blueprint) {
        true => Some(spec),
        false => sources.iter().copied().find(|source| has(&spec_diff::blueprint(source), blueprint)),
    };
    let mut spelled = source(|a, b| a.pod == b.pod).unwrap_or(spec).clone();
    spelled
        .additional_metadata
        .clone_from(&source(|a, b| a.metadata == b.metadata).unwrap_or(spec).additional_metadata);
    spelled.version = match source(|a, b| a.version == b.version) {
        Some(source) => source.version.clone(),
        None => blueprint.version.map(|version| version.to_string()).unwrap_or_default(),
    };
    if let Some(source) = source(|a, b| a.size == b.size) {
        spelled.storage.size = source.storage.size.clone();
    } else if let Some(size) =
        blueprint.size.filter(|size| bytes(&spelled.storage.size) != Some((*size).into()))
    {
        spelled.storage.size = quantity(size);
    }
    spelled.storage.storage_class_name.clone_from(&blueprint.class);
    spelled.tls = spec_diff::member_tls(&blueprint.tls);
    let quota = match source(|a, b| a.quota == b.quota) {
        Some(source) => source.options.as_ref().and_then(|options| options.quota_backend_bytes),
        None => Some(signed(blueprint.quota)).filter(|_| blueprint.quota != DEFAULT_QUOTA),
    };
    let options = EtcdOptions {
        quota_backend_bytes: quota,
        snapshot_count: blueprint.snapshot_count.map(signed),
        ..spelled.options.clone().unwrap_or_default()
    };
    spelled.options = (spelled.options.is_some() || options != EtcdOptions::default()).then_some(options);
    spelled
}

fn quantity(size: u64) -> Quantity {
    let unit = [(30, "Gi"), (20, "Mi")].into_iter().find(|(shift, _)| size.is_multiple_of(1 << shift));
    Quantity(unit.map_or_else(|| size.to_string(), |(shift, unit)| format!("{}{unit}", size >> shift)))
}
