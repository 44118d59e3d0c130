//! `kubectl etcd alarm`: lists or disarms alarms.
//!
//! With --pod, `disarm` clears all alarms, as the Go plugin does. Otherwise CORRUPT needs --corrupt, because clients would
//! read wrong data.

use std::time::Duration;

use etcd_operator_core::etcd::Alarm;

use super::{Failure, Kubernetes, Screen, Selection, Value, json, qualified_name};
use crate::{args::AlarmAction, output::go_plugin, report::member_name};

/// For a request that is one Raft entry.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run(
    kubernetes: &Kubernetes,
    action: &AlarmAction,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (AlarmAction::List { arg, .. } | AlarmAction::Disarm { arg, .. }) = action;
    let selection = Selection::of(kubernetes, arg.cluster.as_deref()).await?;
    outcome["cluster"] = json!(selection.cluster.as_ref().map(qualified_name));
    let target = selection.any_endpoint().await?;
    let alarms = selection.connection.etcd.alarms(&target, TIMEOUT).await?;
    // A script tells by the empty output.
    if alarms.is_empty() && screen.is_live() {
        screen.println(format!("{} has no alarm", selection.name()))?;
    }
    let corrupt = match action {
        AlarmAction::Disarm { corrupt, .. } => corrupt,
        AlarmAction::List { output, .. } if output.is_data() => {
            let listed = alarms.iter().map(|alarm| {
                let member = member_name(&selection.members, alarm.member);
                json!({"alarm": alarm.kind, "member": member, "memberId": alarm.member.to_string()})
            });
            outcome["alarms"] = listed.collect();
            return Ok(());
        }
        AlarmAction::List { .. } => return screen.write(go_plugin::alarms(&alarms)),
    };
    let mut corrupted = Vec::new();
    for alarm in alarms {
        let member = member_name(&selection.members, alarm.member);
        if alarm.kind == Alarm::Corrupt.as_str() && !corrupt && selection.pod.is_none() {
            corrupted.push(member);
            continue;
        }
        selection.connection.etcd.disarm(&target, &alarm, TIMEOUT).await?;
        if selection.pod.is_none() {
            screen.println(format!("{} on {member} is disarmed", alarm.kind))?;
        }
    }
    if corrupted.is_empty() {
        return Ok(());
    }
    Err(Failure::refused(format!(
        "CORRUPT on {} was not disarmed. Save the member whose data differs with snapshot save --pod, and replace that member, which destroys its data. Then disarm with --corrupt",
        corrupted.join(", ")
    )))
}
