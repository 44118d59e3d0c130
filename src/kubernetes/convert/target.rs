//! Converts the target, and what is recorded with it, between core's values and the status.

use std::{cell::LazyCell, iter::once_with, time::Duration};

use etcd_operator_api::{
    BrokenLinkStatus, EtcdCluster, EtcdClusterStatus, EtcdOptions, LastGoodStatus, ObservedClusterSpec,
    RetryAwaits, RetryStatus, RollbackStatus, VolumeReplacementStatus, bytes,
};
use etcd_operator_core::{
    disk::DEFAULT_QUOTA,
    record::{Awaits, BrokenLink, ClusterRecord, Derived, LastGood, Retry, Rollback},
    spec::Blueprint,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::{
    convert::time::{from_api, to_api},
    resources::spec_diff,
};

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
        replicas: usize::try_from(good.spec.replicas).unwrap_or_default(),
        broken_links: broken_links(&good.broken_links),
        retry: good.retry.as_ref().map(|retry| Retry {
            generation: retry.generation.unsigned_abs(),
            attempts: retry.attempts.unsigned_abs(),
            after: from_api(&retry.after),
            awaits: awaits(good, retry).map(|awaits| match awaits {
                RetryAwaits::TrialPod => Awaits::TrialPod,
                RetryAwaits::SpareVoter => Awaits::SpareVoter,
                RetryAwaits::Request => Awaits::Request,
                RetryAwaits::Nothing => Awaits::Nothing,
            }),
            node_wait: retry.node_wait_seconds.map(|seconds| Duration::from_secs(seconds.unsigned_abs())),
            crashed: retry.crashed.unwrap_or_default(),
        }),
        rollback: good.rollback.as_ref().map(rollback),
        resumed: good.resumed.as_ref().map(rollback),
    }))
}

/// A release that has not recorded whether etcd crashed may have paused for a crash. So only a user's request ends that pause.
fn awaits(good: &LastGoodStatus, retry: &RetryStatus) -> Option<RetryAwaits> {
    retry.awaits.or((retry.crashed.is_none() && good.rollback.is_some()).then_some(RetryAwaits::Request))
}

fn rollback(status: &RollbackStatus) -> Rollback {
    Rollback {
        generation: status.generation.unsigned_abs(),
        // No spec has the empty digest, so any edit ends a pause that was recorded without one.
        revision: status.revision.clone().unwrap_or_default(),
        keeps_metadata: status.keeps_metadata,
        restart: status.restarted_at.clone(),
        member: status.member.as_str().into(),
        why: status.message.clone(),
    }
}

pub(super) fn broken_links(links: &[BrokenLinkStatus]) -> Vec<BrokenLink> {
    let link =
        |link: &BrokenLinkStatus| BrokenLink { from: link.from.as_str().into(), to: link.to.as_str().into() };
    links.iter().map(link).collect()
}

fn link_statuses(links: &[BrokenLink]) -> Vec<BrokenLinkStatus> {
    links
        .iter()
        .map(|link| BrokenLinkStatus { from: link.from.to_string(), to: link.to.to_string() })
        .collect()
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Writes the target and what belongs to it.
pub(super) fn write(object: &EtcdCluster, record: &ClusterRecord, status: &mut EtcdClusterStatus) {
    let spec = ObservedClusterSpec::from(&object.spec);
    let (observed, good) = (status.observed.take(), status.last_good.take().map(|good| good.spec));
    let sources = observed.iter().chain(&good).cloned();
    status.observed = record.target.as_ref().map(|target| {
        let replicas = i32::try_from(target.replicas).unwrap_or(i32::MAX);
        ObservedClusterSpec { replicas, ..spelled(&target.blueprint, record.derived, &spec, sources) }
    });
    let rollback_status = |rollback: &Rollback| RollbackStatus {
        generation: signed(rollback.generation),
        revision: Some(rollback.revision.clone()).filter(|digest| !digest.is_empty()),
        keeps_metadata: rollback.keeps_metadata,
        restarted_at: rollback.restart.clone(),
        member: rollback.member.to_string(),
        message: rollback.why.clone(),
    };
    status.last_good = record.last_good.as_deref().map(|last| {
        // After a takeover, members may have Pod settings that no spec has.
        let base = good.as_ref().or(observed.as_ref()).unwrap_or(&spec);
        let own = once_with(|| spec_diff::with_pod_settings(base, &last.blueprint.pod)).flatten();
        let template = spelled(&last.blueprint, record.derived, base, own);
        let replicas = i32::try_from(last.replicas).unwrap_or(i32::MAX);
        Box::new(LastGoodStatus {
            spec: ObservedClusterSpec { replicas, ..template },
            broken_links: link_statuses(&last.broken_links),
            retry: last.retry.as_ref().map(|retry| RetryStatus {
                generation: signed(retry.generation),
                attempts: i32::try_from(retry.attempts).unwrap_or(i32::MAX),
                after: to_api(retry.after),
                awaits: retry.awaits.map(|awaits| match awaits {
                    Awaits::TrialPod => RetryAwaits::TrialPod,
                    Awaits::SpareVoter => RetryAwaits::SpareVoter,
                    Awaits::Request => RetryAwaits::Request,
                    Awaits::Nothing => RetryAwaits::Nothing,
                }),
                node_wait_seconds: retry.node_wait.map(|wait| signed(wait.as_secs())),
                crashed: Some(retry.crashed),
            }),
            rollback: last.rollback.as_ref().map(rollback_status),
            resumed: last.resumed.as_ref().map(rollback_status),
        })
    });
    status.derived_quota_bytes = record.derived.quota.map(signed);
    status.derived_snapshot_count = record.derived.snapshot_count.map(signed);
    status.volume_replacement = record.volume_replacement.as_ref().map(|r| VolumeReplacementStatus {
        size_bytes: signed(r.size),
        storage_class_name: r.class.clone(),
        smaller: r.smaller,
    });
    status.broken_links = link_statuses(&record.broken_links);
}

/// The blueprint as a spec. Core compares normalized texts, so each such part is copied from the first source that has it.
fn spelled(
    blueprint: &Blueprint,
    derived: Derived,
    spec: &ObservedClusterSpec,
    sources: impl Iterator<Item = ObservedClusterSpec>,
) -> ObservedClusterSpec {
    let of_spec = spec_diff::blueprint(spec);
    let sources = LazyCell::new(|| Vec::from_iter(sources.map(|it| (spec_diff::blueprint(&it), it))));
    let source = |has: fn(&Blueprint, &Blueprint) -> bool| match has(&of_spec, blueprint) {
        true => Some(spec),
        false => sources.iter().find(|(of_source, _)| has(of_source, blueprint)).map(|(_, source)| source),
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
        // A derived quota is named even if it equals etcd's default.
        quota_backend_bytes: quota.or(derived.quota.filter(|quota| *quota == blueprint.quota).map(signed)),
        snapshot_count: blueprint.snapshot_count.map(signed),
        ..spelled.options.clone().unwrap_or_default()
    };
    spelled.options = (spelled.options.is_some() || options != EtcdOptions::default()).then_some(options);
    spelled
}

pub(crate) fn quantity(size: u64) -> Quantity {
    let unit = [(30, "Gi"), (20, "Mi")].into_iter().find(|(shift, _)| size.is_multiple_of(1 << shift));
    Quantity(unit.map_or_else(|| size.to_string(), |(shift, unit)| format!("{}{unit}", size >> shift)))
}

#[cfg(test)]
mod tests {
    use etcd_operator_core::{record::VolumeReplacement, spec::Target, time::Time};
    use serde_json::{Value, json};

    use super::*;
    use crate::{client::patch, convert::observed};

    const MIB: u64 = 1 << 20;

    fn edited(cluster: &EtcdCluster, change: &Value) -> EtcdCluster {
        let mut object = json!(cluster);
        json_patch::merge(&mut object, change);
        serde_json::from_value(object).unwrap()
    }

    fn cluster(spec: Value) -> EtcdCluster {
        let plain =
            json!({"metadata": {"namespace": "ns", "name": "db", "uid": "u"}, "spec": {"version": "3.6.16"}});
        edited(&serde_json::from_value(plain).unwrap(), &json!({ "spec": spec }))
    }

    /// The record of a core that accepts the whole spec and derives nothing.
    fn accepting(cluster: &EtcdCluster) -> ClusterRecord {
        let view = observed::cluster(cluster);
        let target = Some(Target { replicas: view.replicas, blueprint: view.blueprint });
        ClusterRecord { target, ..view.recorded }
    }

    fn blueprint(record: &mut ClusterRecord) -> &mut Blueprint {
        &mut record.target.as_mut().unwrap().blueprint
    }

    /// The patch that this record needs. None if there is nothing to write.
    fn change(cluster: &EtcdCluster, record: &ClusterRecord) -> Option<Value> {
        let mut status = cluster.status_or_default();
        write(cluster, record, &mut status);
        patch::diff_of(cluster.status.as_ref(), &status).unwrap()
    }

    /// The cluster after the patch. The record must read back, and must need no second write.
    #[track_caller]
    fn written(cluster: &EtcdCluster, record: &ClusterRecord) -> EtcdCluster {
        let status = change(cluster, record).unwrap_or_else(|| json!({}));
        let after = edited(cluster, &json!({ "status": status }));
        assert_eq!(&observed::cluster_record(&after), record);
        assert_eq!(change(&after, record), None);
        after
    }

    /// A cluster whose target is its spec.
    fn settled(spec: Value) -> EtcdCluster {
        let cluster = cluster(spec);
        written(&cluster, &accepting(&cluster))
    }

    fn status(cluster: &EtcdCluster) -> Value {
        json!(cluster.status)
    }

    fn old_spec() -> Value {
        json!({"version": "3.5.26", "storage": {"size": "4096Mi", "storageClassName": "slow"},
        "resources": {"limits": {"memory": "2048Mi"}}, "additionalMetadata": {"labels": {"team": "blue"}},
        "options": {"quotaBackendBytes": 0, "snapshotCount": 5000, "maxWals": 3}})
    }

    /// Differs from [`old_spec`] in every part.
    fn new_spec() -> Value {
        json!({"replicas": 5, "version": "3.6.16", "storage": {"size": "2048Mi", "storageClassName": "fast"},
        "resources": {"limits": {"memory": "1024Mi"}}, "additionalMetadata": {"labels": {"team": "red"}},
        "options": {"quotaBackendBytes": 500_000_000, "snapshotCount": 100, "maxWals": 4, "maxRequestBytes": 2_000_000}})
    }

    #[test]
    fn each_part_of_the_target_is_held_or_accepted_whatever_the_other_parts_are() {
        let holds: [fn(&mut Blueprint, &Blueprint); 7] = [
            |next, old| next.version = old.version,
            |next, old| next.size = old.size,
            |next, old| next.class.clone_from(&old.class),
            |next, old| (next.pod, next.wal, next.max_request) = (old.pod.clone(), old.wal, old.max_request),
            |next, old| next.metadata.clone_from(&old.metadata),
            |next, old| next.quota = old.quota,
            |next, old| next.snapshot_count = old.snapshot_count,
        ];
        let before = settled(old_spec());
        let old = observed::cluster(&before).blueprint;
        let cluster = edited(&before, &json!({ "spec": new_spec() }));
        for held in 0..1 << holds.len() {
            let mut record = accepting(&cluster);
            let chosen = holds.iter().enumerate().filter(|(n, _)| held & (1 << n) != 0);
            chosen.for_each(|(_, hold)| hold(blueprint(&mut record), &old));
            written(&cluster, &record);
        }
    }

    #[test]
    fn an_accepted_part_has_the_spelling_of_the_spec_and_a_held_part_keeps_its_own() {
        let before = settled(old_spec());
        assert_eq!(status(&before)["observed"], json!(ObservedClusterSpec::from(&before.spec)));
        let cluster = edited(&before, &json!({ "spec": new_spec() }));
        let (old, mut record) = (observed::cluster(&before).blueprint, accepting(&cluster));
        (blueprint(&mut record).size, blueprint(&mut record).quota) = (old.size, old.quota);
        let target = &status(&written(&cluster, &record))["observed"];
        assert_eq!(target["resources"]["limits"]["memory"], "1024Mi");
        assert_eq!(target["storage"]["size"], "4096Mi");
        assert_eq!(target["options"]["quotaBackendBytes"], 0);
    }

    #[test]
    fn values_that_no_spec_has_named_become_the_target_too() {
        let cluster = settled(json!({}));
        for (size, text) in [(8 << 30, "8Gi"), (1_500 * MIB, "1500Mi"), (2_000_000_001, "2000000001")] {
            let mut record = accepting(&cluster);
            let next = blueprint(&mut record);
            (next.size, next.version) = (Some(size), "3.5.26".parse().ok());
            let target = &status(&written(&cluster, &record))["observed"];
            assert_eq!((&target["storage"]["size"], &target["version"]), (&json!(text), &json!("3.5.26")));
        }
    }

    #[test]
    fn derived_settings_are_recorded_as_options_and_leave_none_behind() {
        let cluster = settled(json!({}));
        let plain = accepting(&cluster);
        let mut record = ClusterRecord {
            derived: Derived { quota: Some(204 * MIB), snapshot_count: Some(170) },
            ..plain.clone()
        };
        (blueprint(&mut record).quota, blueprint(&mut record).snapshot_count) = (204 * MIB, Some(170));
        let derived = written(&cluster, &record);
        let said = status(&derived);
        assert_eq!(
            said["observed"]["options"],
            json!({"quotaBackendBytes": 204 * MIB, "snapshotCount": 170})
        );
        assert_eq!(
            (&said["derivedQuotaBytes"], &said["derivedSnapshotCount"]),
            (&json!(204 * MIB), &json!(170))
        );
        assert_eq!(written(&derived, &plain).status, cluster.status);
    }

    #[test]
    fn the_last_good_spec_outlives_further_edits_and_becomes_the_target_again() {
        let before = settled(old_spec());
        let (good, spelling) = (observed::cluster(&before).blueprint, status(&before)["observed"].clone());
        let last_good = LastGood::of(good.clone(), 3);
        let mut cluster = before;
        for spec in [new_spec(), json!({"resources": {"limits": {"memory": "1Mi"}}})] {
            cluster = edited(&cluster, &json!({ "spec": spec }));
            let record =
                ClusterRecord { last_good: Some(Box::new(last_good.clone())), ..accepting(&cluster) };
            cluster = written(&cluster, &record);
            assert_eq!(status(&cluster)["lastGood"], json!({ "spec": spelling }));
        }

        let rollback = Rollback {
            keeps_metadata: true,
            revision: "0123".into(),
            generation: 7,
            restart: Some("today".into()),
            member: "db-a".into(),
            why: "out of memory".into(),
        };
        let retry = Retry {
            generation: 7,
            attempts: 2,
            after: Time(1_767_225_600_000),
            crashed: false,
            awaits: Some(Awaits::TrialPod),
            node_wait: Some(Duration::from_secs(95)),
        };
        let failed = LastGood { retry: Some(retry), rollback: Some(rollback), ..last_good };
        let mut record = ClusterRecord { last_good: Some(Box::new(failed)), ..accepting(&cluster) };
        let next = blueprint(&mut record);
        (next.pod, next.wal, next.max_request, next.version) =
            (good.pod, good.wal, good.max_request, good.version);
        let cluster = written(&cluster, &record);
        let target = &status(&cluster)["observed"];
        assert_eq!(
            (&target["resources"], &target["version"]),
            (&spelling["resources"], &spelling["version"])
        );
        assert_eq!(
            target["options"],
            json!({"quotaBackendBytes": 500_000_000, "snapshotCount": 100, "maxWals": 3})
        );

        let over = written(&cluster, &ClusterRecord { last_good: None, ..record });
        assert_eq!(status(&over).get("lastGood"), None);
    }

    #[test]
    fn a_last_good_spec_that_only_members_had_is_recorded_and_becomes_the_target() {
        let (had, cluster) = (observed::cluster(&settled(old_spec())).blueprint, settled(new_spec()));
        let broken_links = vec![BrokenLink { from: "db-a".into(), to: "db-b".into() }];
        let good = LastGood { broken_links, ..LastGood::of(had.clone(), 3) };
        let mut status = cluster.status_or_default();
        let mut record = ClusterRecord { last_good: Some(Box::new(good.clone())), ..accepting(&cluster) };
        write(&cluster, &record, &mut status);
        let read = last_good(&status).unwrap();
        assert!(!read.blueprint.differs_reversibly(&had) && read.broken_links == good.broken_links);
        assert_eq!(read.replicas, 3, "the spec and the target have 5");
        blueprint(&mut record).pod.clone_from(&had.pod);
        write(&cluster, &record, &mut status);
        assert_eq!(spec_diff::blueprint(&status.observed.unwrap()).pod, had.pod);
    }

    #[test]
    fn broken_links_and_a_volume_replacement_are_recorded_until_they_are_over() {
        let cluster = settled(json!({}));
        let link = |from: &str, to: &str| BrokenLink { from: from.into(), to: to.into() };
        let record = ClusterRecord {
            broken_links: vec![link("db-a", "db-b"), link("db-c", "db-a")],
            volume_replacement: Some(VolumeReplacement {
                size: 1 << 30,
                class: Some("fast".into()),
                smaller: true,
            }),
            ..accepting(&cluster)
        };
        let troubled = written(&cluster, &record);
        assert_eq!(status(&troubled)["brokenLinks"][1], json!({"from": "db-c", "to": "db-a"}));
        assert_eq!(written(&troubled, &accepting(&cluster)).status, cluster.status);
    }

    #[test]
    fn an_adoption_drops_the_target() {
        let cluster = settled(old_spec());
        assert_eq!(status(&written(&cluster, &ClusterRecord::default())).get("observed"), None);
    }

    #[test]
    fn a_rollback_of_an_earlier_release_is_read_as_one_of_today_and_written_once() {
        let cluster = settled(old_spec());
        let good = json!({"spec": status(&cluster)["observed"],
            "rollback": {"generation": 2, "member": "db-a", "message": "it crashes"},
            "retry": {"generation": 2, "attempts": 0, "after": "2026-01-01T00:00:00Z"}});
        let cluster = edited(&cluster, &json!({"status": {"lastGood": good}}));
        let record = observed::cluster_record(&cluster);
        let retry = record.last_good.as_ref().unwrap().retry.unwrap();
        assert_eq!((retry.awaits, retry.crashed), (Some(Awaits::Request), false));
        assert_eq!(status(&written(&cluster, &record))["lastGood"]["rollback"], good["rollback"]);
    }

    #[test]
    fn a_status_of_the_previous_release_is_not_written_again() {
        let tls = json!({"peerSecretRef": {"name": "db-peer-copy-a"}});
        let derived = |quota: u64| json!({"derivedQuotaBytes": quota, "observed": {"options": {"quotaBackendBytes": quota}}});
        let cases = [
            (json!({}), json!({})),
            (json!({}), derived(204 * MIB)),
            // The derived quota has risen to etcd's default.
            (json!({"storage": {"size": "10Gi"}}), derived(DEFAULT_QUOTA)),
            (old_spec(), json!({})),
            (json!({"tls": {"peer": {"selfSigned": {}}}}), json!({"observed": {"tls": tls}})),
            // A shrink that was refused.
            (json!({}), json!({"observed": {"storage": {"size": "8192Mi"}}})),
        ];
        for (spec, more) in cases {
            let cluster = cluster(spec);
            let cluster =
                edited(&cluster, &json!({"status": {"observed": ObservedClusterSpec::from(&cluster.spec)}}));
            let cluster = edited(&cluster, &json!({ "status": more }));
            assert_eq!(change(&cluster, &observed::cluster_record(&cluster)), None, "{more}");
        }
    }
}
