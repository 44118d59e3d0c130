//! What `undo` and the restore of some keys share: the preview, the question, the writes and the result.
//!
//! The plugin writes the keys itself where it needs no store. Otherwise a Pod does, so the user needs no access to the store.

mod pod;

use etcd_operator_api::{EtcdCluster, EtcdPrefixRestoreSpec, KeyChanges, SnapshotLocation};
use etcd_operator_backup::{
    Selection,
    prefix::{Merge, Request},
};
use etcd_operator_etcd::Keys;
use etcd_operator_kubernetes::convert::snapshot::convert_changes;
use serde_json::{Value, json};

use self::pod::Pods;
use super::{
    handover,
    place::{Connected, Managed, Place},
    plan::{Plan, lay_out, print_manifest},
};
use crate::{
    args::WaitArgs,
    connect::quote,
    failure::Failure,
    interrupt::{self, Scratch},
    output::Screen,
    progress,
};

pub(super) const UNREACHED: &str = "This machine does not reach etcd, so a Pod does the work";

/// One command that writes earlier values of keys.
pub(super) struct Rewrite<'a> {
    pub(super) place: &'a Place<'a>,
    /// `Undo` or `Restore`.
    pub(super) verb: &'static str,
    pub(super) title: String,
    /// The lines of the plan before the counts, and those after them.
    pub(super) lines: (Plan, Plan),
    /// What a Pod would get for the same work. None if no Pod can do it.
    pub(super) spec: Option<EtcdPrefixRestoreSpec>,
    /// The error if no key at all is concerned. Empty if that is no error.
    pub(super) if_no_key: String,
    /// The flags with which its undo finds the same backup.
    pub(super) flags: String,
    pub(super) dry_run: bool,
    pub(super) yes: bool,
    pub(super) wait: &'a WaitArgs,
}

/// The snapshot that is taken before the writes, where no continuous backup can undo them.
pub(super) struct WayBack {
    pub(super) folder: SnapshotLocation,
    /// The flags that select the same keys, each after a space.
    pub(super) keys: String,
}

/// `--match` for each pattern, each after a space.
pub(super) fn show_patterns(patterns: &[String]) -> String {
    patterns.iter().map(|pattern| format!(" --match {}", quote(pattern))).collect()
}

impl Connected {
    pub(super) fn request(
        &self,
        selection: &Selection,
        allows_old_encryption_key: bool,
        scratch: &Scratch,
    ) -> Request {
        let (selection, scratch) = (selection.clone(), scratch.path().to_owned());
        Request {
            selection,
            limits: self.limits,
            keeps_history: self.keeps_history,
            allows_old_encryption_key,
            scratch,
        }
    }
}

impl Rewrite<'_> {
    /// Writes the keys from this machine.
    pub(super) async fn run_here(
        mut self,
        mut merge: Merge<'_>,
        etcd: &Keys,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let (changes, named) = merge.preview(etcd).await?;
        if !self.confirm(Some(&convert_changes(changes, named)), outcome, screen).await? {
            return Ok(());
        }
        progress::show("writing the keys");
        screen.outlive_reader();
        interrupt::set_farewell(
            "\nOnly a part of the keys may be written. To finish, run the command again\n",
        );
        let written = merge.write(etcd).await;
        interrupt::set_farewell("");
        progress::stop();
        let (changes, named) = written.map_err(|why| {
            Failure::refused(format!(
                "{why}. Only a part of the keys may be written. To finish, run the command again"
            ))
        })?;
        let done = convert_changes(changes, named);
        self.report(&done, outcome, screen)?;
        self.print_undo(&done, outcome, screen)
    }

    /// Has a Pod write the keys.
    pub(super) async fn run_in_pod(
        mut self,
        managed: &Managed<'_>,
        way_back: Option<WayBack>,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let (kubernetes, cluster) = (managed.kubernetes, &managed.require().await?);
        handover::check_operator(kubernetes).await?;
        let pods = Pods { kubernetes, cluster, timeout: self.wait.limit.timeout };
        // A preview reads the backup once more. With --yes, it only finds the revision after which a restore keeps writes.
        let lacks_revision =
            |spec: &EtcdPrefixRestoreSpec| spec.undo.is_none() && spec.keep_writes_after.is_none();
        let counted = match &self.spec {
            Some(spec) if !self.yes || self.dry_run || lacks_revision(spec) => {
                Some(pods.preview(spec, screen).await?)
            }
            _ => None,
        };
        if way_back.is_some() {
            let first = "the current data is saved as an EtcdSnapshot, in the same store";
            self.lines.1.push(("first", first.to_owned()));
        }
        if !self.confirm(counted.as_ref(), outcome, screen).await? {
            return Ok(());
        }
        let saved = match way_back {
            Some(WayBack { folder, keys }) => Some((pods.save(folder, screen).await?, keys)),
            None => None,
        };
        let Some(done) = pods.write(self.spec.take().unwrap_or_default(), outcome, screen).await? else {
            return Ok(());
        };
        self.report(&done, outcome, screen)?;
        let Some((snapshot, keys)) = saved.filter(|_| !writes_nothing(&done)) else {
            return self.print_undo(&done, outcome, screen);
        };
        let undo = format!("{}{keys} --snapshot {snapshot}{}", self.place.command("restore"), self.flags);
        outcome["undo"] = json!(undo);
        screen.println(format!("To undo this, and every later write to these keys, run\n  {undo}"))
    }

    /// Shows the plan, and asks. Returns whether the keys are to be written.
    async fn confirm(
        &mut self,
        counted: Option<&KeyChanges>,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<bool, Failure> {
        progress::stop();
        outcome["cluster"] = json!(self.place.name());
        counted.iter().try_for_each(|counted| self.check_keys(counted))?;
        let outage = ("outage", "none. A key that a client writes from now on is left alone".to_owned());
        let lines = [
            self.lines.0.clone(),
            counted.map(describe).unwrap_or_default(),
            self.lines.1.clone(),
            vec![outage],
        ];
        let plan = lay_out(&self.title, &lines.concat(), screen);
        // The request names the revision, so that later writes are kept however late a Pod runs.
        if let Some(spec) = self.spec.as_mut().filter(|spec| spec.undo.is_none()) {
            spec.keep_writes_after =
                spec.keep_writes_after.or(counted.map(|counted| counted.revision_before));
        }
        if self.dry_run
            && let (Place::Cluster(managed), Some(spec)) = (self.place, &self.spec)
        {
            let cluster: EtcdCluster = managed.require().await?;
            // Its revisions mean nothing in another cluster.
            let spec = EtcdPrefixRestoreSpec { cluster_id: managed.cluster_id(), ..spec.clone() };
            let object = pod::to_object(&cluster, spec, &self.verb.to_lowercase());
            return print_manifest(&plan, &object, self.wait.output, outcome, screen).map(|()| false);
        }
        screen.write(plan)?;
        if let Some(counted) = counted.filter(|counted| self.dry_run || writes_nothing(counted)) {
            outcome["changes"] = json!(counted);
            let why = if writes_nothing(counted) {
                format!("There is nothing to {}", self.verb.to_lowercase())
            } else {
                "Nothing was changed".to_owned()
            };
            return screen.println(why).map(|()| false);
        }
        let place = match self.place {
            Place::Cluster(managed) => format!("context {}", managed.kubernetes.context),
            other => other.name(),
        };
        if self.yes { Ok(true) } else { screen.confirm(&format!("{} in {place}?", self.verb)).map(|()| true) }
    }

    fn check_keys(&self, it: &KeyChanges) -> Result<(), Failure> {
        match writes_nothing(it)
            && it.unchanged + it.written_meanwhile + it.lease_ended == 0
            && !self.if_no_key.is_empty()
        {
            true => Err(Failure::Qualified(self.if_no_key.clone())),
            false => Ok(()),
        }
    }

    fn report(&self, done: &KeyChanges, outcome: &mut Value, screen: &mut Screen<'_>) -> Result<(), Failure> {
        outcome["changes"] = json!(done);
        self.check_keys(done)?;
        let KeyChanges { returned, changed, deleted, unchanged, .. } = done;
        let name = self.place.name();
        screen.say(format!(
            "{name}: {} returned, {changed} changed, {deleted} deleted, {unchanged} stayed",
            count_keys(*returned)
        ))?;
        remark(done).iter().try_for_each(|(_, text)| screen.println(text.replace('\n', "\n  ")))
    }

    fn print_undo(
        &self,
        done: &KeyChanges,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        if done.revisions.is_empty() {
            return Ok(());
        }
        let undo = format!(
            "{} {}{}{}",
            self.place.command("undo"),
            done.revisions,
            show_patterns(&done.patterns),
            self.flags
        );
        let others =
            if done.patterns.is_empty() { "" } else { ", and what clients wrote to matching keys meanwhile" };
        outcome["undo"] = json!(undo);
        screen.println(format!("To undo this{others}, run\n  {undo}"))
    }
}

fn writes_nothing(changes: &KeyChanges) -> bool {
    changes.returned + changes.changed + changes.deleted == 0
}

fn count_keys(count: i64) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

/// The names, each on a line of its own, and the number of the others.
fn list_keys(names: &[String], count: i64) -> String {
    let more = Some(count - names.len() as i64).filter(|more| *more > 0 && !names.is_empty());
    names
        .iter()
        .cloned()
        .chain(more.map(|more| format!("and {more} more")))
        .map(|line| format!("\n{line}"))
        .collect()
}

fn describe(it: &KeyChanges) -> Plan {
    let counts = format!(
        "{} return, {} change, {} are deleted, {} stay",
        it.returned, it.changed, it.deleted, it.unchanged
    );
    let keys = ("keys", counts + &list_keys(&it.keys, it.returned + it.changed + it.deleted));
    [keys].into_iter().chain(remark(it)).collect()
}

/// The keys that do not end as the user may expect.
fn remark(changes: &KeyChanges) -> Plan {
    let names = list_keys(&changes.left_alone, changes.written_meanwhile);
    let remarks = [
        (changes.written_meanwhile, format!("left alone, because a client wrote there since{names}")),
        (changes.lease_ended, "left out, because the lease has ended".to_owned()),
        (
            changes.terminating,
            "marked for deletion at that point, so Kubernetes would delete it again. Begin before the first write that kubectl etcd history shows as terminating".to_owned(),
        ),
    ];
    let due = remarks.into_iter().filter(|(count, _)| *count > 0);
    due.map(|(count, text)| ("note", format!("{}: {text}", count_keys(count)))).collect()
}
