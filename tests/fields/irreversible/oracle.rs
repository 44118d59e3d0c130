//! Judges each irreversible change of the fake etcd and its volumes, at the moment when it happens.

use std::{collections::BTreeSet, time::Duration};

use etcd_operator_api::labels;
use etcd_operator_core::{
    ids::{MemberId, Uid},
    time::Time,
};
use serde_json::Value;

use super::{NEXT_MINOR, PROMPT, USER};
use crate::fields::{
    actors_world::{api_server::Objects, etcd::Etcd},
    api::{Deed, State},
    platform::text,
    world::World,
};

/// How old the operator's knowledge of etcd may be.
const RECENT: Duration = Duration::from_secs(15);

/// When something was last true.
#[derive(Default)]
struct Last {
    holds: bool,
    at: Time,
}

impl Last {
    fn update(&mut self, holds: bool, now: Time) {
        if std::mem::replace(&mut self.holds, holds) || holds {
            self.at = now;
        }
    }
}

#[derive(Default)]
pub(super) struct Oracle {
    /// When the user last asked for the step.
    pub(super) asked: Time,
    /// The instance of etcd that served last. The cluster was created as 0.
    pub(super) data: usize,
    /// The members that `--force-new-cluster` has dropped.
    pub(super) dropped: Vec<MemberId>,
    /// The UIDs of the PVCs that were deleted.
    pub(super) deleted: BTreeSet<String>,
    pub(super) faults: Vec<String>,
    /// The instances that the client Service has selected.
    in_use: BTreeSet<usize>,
    quorum: Last,
    all_voters: Last,
    wanted_voters: Last,
    /// When a recovery reached its point of no return. Only the status shows that.
    rewriting_since: Option<Time>,
    is_upgrading: bool,
    deeds: usize,
}

fn of_kind<'a>(objects: &'a Objects, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    objects.values().map(|object| &**object).filter(move |object| object["kind"] == kind)
}

impl Oracle {
    /// To be called after each change.
    pub(super) fn observe(&mut self, world: &World) {
        let (now, api, shared) = (world.shared.now(), world.api.state(), world.shared.lock());
        let objects = world.api.objects();
        let cluster = of_kind(&objects, "EtcdCluster").next().unwrap_or(&Value::Null);
        if cluster["status"]["recovery"]["phase"] == "Rewriting" {
            self.rewriting_since.get_or_insert(now);
        }
        for (at, deed) in &api.deeds[std::mem::replace(&mut self.deeds, api.deeds.len())..] {
            self.judge_deed(*at, deed);
        }
        let etcd = &shared.etcd;
        self.judge_data(&api, &objects, etcd, now);

        let serving = etcd.processes.values().filter(|process| etcd.serves(process)).count();
        let voters = etcd.instances[self.data].members.iter().filter(|member| !member.is_learner).count();
        let wanted = cluster["spec"]["replicas"].as_u64().unwrap_or(u64::MAX).max(1);
        self.quorum.update(serving > 0, now);
        self.all_voters.update(serving == voters, now);
        self.wanted_voters.update(serving as u64 >= wanted, now);
        self.judge_volumes(&objects, etcd, now);
        self.judge_upgrade(&api, &objects, etcd, now);
        if shared.auth.first_users.as_ref().is_some_and(|users| !users.iter().any(|user| user == USER)) {
            self.faults.push("authentication was turned on without the user of the spec".to_owned());
        }
        self.faults.extend(api.crashes.iter().chain(&shared.journal.violations).cloned());
    }

    fn expect_prompt(&mut self, at: Time, what: &str) {
        if at.since(self.asked) > PROMPT {
            self.faults.push(format!("{what} {:?} after the request", at.since(self.asked)));
        }
    }

    fn judge_deed(&mut self, at: Time, deed: &Deed) {
        match deed {
            Deed::Cleared(_) => self.expect_prompt(at, "the keys of the prefix were deleted"),
            Deed::Forced(dropped) if !dropped.is_empty() => {
                self.expect_prompt(
                    self.rewriting_since.unwrap_or(at),
                    "the recovery gave up the other members",
                );
                if self.quorum.at > self.asked {
                    self.faults
                        .push("a recovery dropped members although a quorum has served since".to_owned());
                }
                self.dropped.extend(dropped);
                self.wanted_voters = Last::default();
            }
            Deed::Forced(_) | Deed::Saved | Deed::Filled(_) | Deed::PrefixRestored => {}
        }
    }

    fn judge_data(&mut self, api: &State, objects: &Objects, etcd: &Etcd, now: Time) {
        let serving = etcd.processes.values().filter(|process| etcd.serves(process));
        let instances = BTreeSet::from_iter(serving.clone().map(|process| process.instance));
        if instances.len() > 1 {
            self.faults.push("two clusters serve at once".to_owned());
        }
        if let Some(&instance) = instances.last().filter(|instance| **instance != self.data) {
            if instance < self.data {
                if self.in_use.contains(&self.data) {
                    self.faults
                        .push("the old data came back after clients have used the restored data".to_owned());
                }
            } else if api.deeds.iter().any(|(_, deed)| *deed == Deed::Filled(instance)) {
                self.expect_prompt(now, "the snapshot replaced the data");
            } else {
                self.faults.push("an empty cluster replaced the data".to_owned());
            }
            (self.data, self.wanted_voters) = (instance, Last::default());
        }
        for pod in of_kind(objects, "Pod")
            .filter(|pod| pod["metadata"]["labels"][labels::ROLE] == labels::ROLE_VOTER)
        {
            let own = serving.clone().filter(|process| pod["metadata"]["uid"] == process.pod.as_str());
            self.in_use.extend(own.map(|process| process.instance));
        }
    }

    fn judge_volumes(&mut self, objects: &Objects, etcd: &Etcd, now: Time) {
        for meta in of_kind(objects, "PersistentVolumeClaim").map(|pvc| &pvc["metadata"]) {
            if meta["deletionTimestamp"].is_null() || !self.deleted.insert(text(&meta["uid"]).to_owned()) {
                continue;
            }
            let Some((instance, id)) = etcd.volumes.get(&Uid::from(text(&meta["uid"]))) else { continue };
            let is_listed = etcd.instances[*instance].members.iter().any(|member| member.id == *id);
            let is_given_up = self.dropped.contains(id) || (is_listed && *instance != self.data);
            let may_go = if is_given_up { now.since(self.wanted_voters.at) <= RECENT } else { !is_listed };
            if !may_go && self.in_use.contains(instance) {
                self.faults.push(format!("PVC {} was deleted while its data was needed", meta["name"]));
            }
        }
    }

    /// An upgrade begins when the first EtcdMember gets the version. One that was rolled back before etcd ran begins again.
    fn judge_upgrade(&mut self, api: &State, objects: &Objects, etcd: &Etcd, now: Time) {
        let has_version =
            of_kind(objects, "EtcdMember").any(|member| member["spec"]["version"] == NEXT_MINOR);
        let runs = etcd.processes.values().any(|process| process.version.to_string() == NEXT_MINOR);
        if !std::mem::replace(&mut self.is_upgrading, has_version || runs) && self.is_upgrading {
            if now.since(self.all_voters.at) > RECENT {
                self.faults.push("the upgrade began while a voter did not serve".to_owned());
            }
            if api.deeds.iter().all(|(_, deed)| *deed != Deed::Saved) {
                self.faults.push("the upgrade began without its snapshot".to_owned());
            }
        }
    }
}
