//! Failpoints: named points around every effect, at which a test can crash the process or drop a reply.
//!
//! In an optimized build without the feature `enabled`, every call is empty. In other builds,
//! `ETCD_OPERATOR_FAILPOINTS` holds one or more of
//! `effect:moment` or `effect:moment@n` (the n-th time, from 1), separated by commas: `create-pod:before`,
//! `member-add:after@2`, `member-promote:lost`.
//!
//! - `before` and `after` abort the process, as a kill at that moment would.
//! - `lost` lets the effect happen, and tells the caller that no reply came.
//!
//! `ETCD_OPERATOR_SLOW_WRITES` holds a seed, from which every effect gets a random [`delay`].

#[cfg(any(debug_assertions, feature = "enabled"))]
mod slow;

macro_rules! failpoints {
    ($($(#[$doc:meta])* $effect:ident: $name:literal,)+) => {
        /// One failpoint for every effect that the operator has on the outside world.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Failpoint { $($(#[$doc])* $effect,)+ }

        impl Failpoint {
            /// All failpoints, so that a test can prove that it reached each.
            pub const ALL: &'static [Failpoint] = &[$(Failpoint::$effect,)+];

            /// Its name in `ETCD_OPERATOR_FAILPOINTS`, in traces and in logs.
            pub const fn name(self) -> &'static str {
                match self { $(Failpoint::$effect => $name,)+ }
            }
        }
    };
}

failpoints! {
    /// POST of an object that a cluster owns, such as a Service.
    CreateObject: "create-object",
    /// PATCH of such an object that was edited by hand.
    RepairObject: "repair-object",
    /// POST of a PodDisruptionBudget.
    CreatePdb: "create-budget",
    /// PATCH of a PodDisruptionBudget.
    PatchPdb: "patch-budget",
    /// DELETE of a PodDisruptionBudget.
    DeletePdb: "delete-budget",
    /// POST or PATCH of a Secret with certificates.
    PutSecret: "put-secret",
    /// DELETE of a client's Secret or Certificate.
    DeleteClient: "delete-client",
    /// PATCH of an EtcdCluster's status.
    ClusterStatus: "cluster-status",
    /// POST of an EtcdMember.
    CreateMember: "create-member",
    /// DELETE of an EtcdMember.
    DeleteMember: "delete-member",
    /// PATCH of an EtcdMember's spec or metadata.
    PatchMember: "patch-member",
    /// PATCH of an EtcdMember's status.
    MemberStatus: "member-status",
    /// PATCH that takes our finalizer off an EtcdMember.
    ReleaseMember: "release-member",
    /// PATCH of the status of an EtcdSnapshot, an EtcdDefrag, a schedule or a policy.
    OtherStatus: "other-status",
    /// POST of an EtcdDefrag that is due.
    CreateDefrag: "create-defrag",
    /// DELETE of an EtcdDefrag that has expired, or has not begun in time.
    DeleteDefrag: "delete-defrag",
    /// POST of an EtcdSnapshot that is due.
    CreateSnapshot: "create-snapshot",
    /// DELETE of an EtcdSnapshot that its schedule no longer keeps.
    DeleteSnapshot: "delete-snapshot",
    /// POST of a PVC.
    CreatePvc: "create-pvc",
    /// PATCH of a PVC's labels.
    PatchPvc: "patch-pvc",
    /// DELETE of a PVC.
    DeletePvc: "delete-pvc",
    /// POST of a Pod.
    CreatePod: "create-pod",
    /// DELETE of a Pod.
    DeletePod: "delete-pod",
    /// Eviction of a Pod.
    EvictPod: "evict-pod",
    /// PATCH of a Pod's labels or annotations.
    PatchPod: "patch-pod",
    /// etcd's MemberAdd, as learner.
    MemberAdd: "member-add",
    /// etcd's MemberPromote.
    MemberPromote: "member-promote",
    /// etcd's MemberUpdate.
    MemberUpdate: "member-update",
    /// etcd's MemberRemove.
    MemberRemove: "member-remove",
    /// etcd's MoveLeader.
    MoveLeader: "move-leader",
    /// etcd's Defragment.
    Defragment: "defragment",
    /// etcd's Downgrade, to enable or cancel one.
    Downgrade: "downgrade",
    /// One step of turning etcd's authentication on, or the change of a password.
    ChangeAuth: "change-auth",
}

/// When, with respect to its effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Moment {
    /// Nothing was sent yet.
    Before,
    /// The effect happened, and the operator has not acted on it yet.
    After,
    /// It happened, and the answer is lost.
    Lost,
}

impl Moment {
    /// Its name in `ETCD_OPERATOR_FAILPOINTS`.
    pub const fn name(self) -> &'static str {
        match self {
            Moment::Before => "before",
            Moment::After => "after",
            Moment::Lost => "lost",
        }
    }
}

/// Await right before the effect is sent, and keep the result until [`after`] was called. Aborts the process if a test asked
/// for that.
///
/// While an effect is in flight after which the process will abort, no other effect begins. A watch may show its result
/// before its reply arrives, and the test could not tell which operator process did what.
#[inline]
pub async fn before(effect: Failpoint) -> InFlight {
    delay(effect.name()).await;
    if armed::hit(effect, Moment::Before) {
        armed::abort(effect, Moment::Before);
    }
    armed::begin(effect).await
}

/// Waits for up to three seconds if a test asked for a slow operator. [`before`] calls this, so only a write without a
/// [`Failpoint`] needs to.
#[inline]
pub async fn delay(write: &'static str) {
    armed::delay(write).await;
}

/// An effect that was sent. See [`before`].
#[derive(Debug)]
#[must_use = "other effects may begin when it is dropped"]
pub struct InFlight {
    last: bool,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if self.last {
            armed::ended();
        }
    }
}

/// Call right after the effect was answered. Aborts the process if a test asked for it.
/// Returns true when the test wants the answer to be lost: the caller then reports an ambiguous
/// outcome instead of the answer it holds.
#[inline]
#[must_use]
pub fn after(effect: Failpoint) -> bool {
    if armed::hit(effect, Moment::After) {
        armed::abort(effect, Moment::After);
    }
    armed::hit(effect, Moment::Lost)
}

/// Checks the variables' text, so that a typing error in a test ends the process at its start
/// instead of making the test pass without the fault.
///
/// # Errors
/// The first entry that is not `effect:moment` or `effect:moment@n`, or a seed that is no number.
pub fn check_environment() -> Result<(), String> {
    armed::check()
}

#[cfg(not(any(debug_assertions, feature = "enabled")))]
mod armed {
    use super::{Failpoint, InFlight, Moment};

    #[inline]
    pub(crate) const fn hit(_: Failpoint, _: Moment) -> bool {
        false
    }
    #[inline]
    pub(crate) async fn begin(_: Failpoint) -> InFlight {
        InFlight { last: false }
    }
    pub(crate) const fn ended() {}
    #[inline]
    pub(crate) async fn delay(_: &str) {}
    #[inline]
    pub(crate) const fn abort(_: Failpoint, _: Moment) {}
    pub(crate) const fn check() -> Result<(), String> {
        Ok(())
    }
}

#[cfg(any(debug_assertions, feature = "enabled"))]
mod armed {
    pub(crate) use super::slow::delay;
    use super::{Failpoint, InFlight, Moment};
    use std::{
        collections::HashMap,
        io::Write,
        sync::{
            Mutex, OnceLock, PoisonError,
            atomic::{AtomicBool, Ordering},
        },
        task::Poll,
    };

    type Key = (&'static str, &'static str);
    static PLAN: OnceLock<Result<HashMap<Key, u64>, String>> = OnceLock::new();
    static REACHED: Mutex<Option<HashMap<Key, u64>>> = Mutex::new(None);

    fn plan() -> &'static Result<HashMap<Key, u64>, String> {
        PLAN.get_or_init(|| parse(&std::env::var("ETCD_OPERATOR_FAILPOINTS").unwrap_or_default()))
    }

    pub(crate) fn parse(text: &str) -> Result<HashMap<Key, u64>, String> {
        let entry = |entry: &str| -> Option<(Key, u64)> {
            let (point, nth) = entry.split_once('@').unwrap_or((entry, "1"));
            let (effect, moment) = point.split_once(':')?;
            let effect = Failpoint::ALL.iter().find(|e| e.name() == effect)?;
            let moment =
                [Moment::Before, Moment::After, Moment::Lost].into_iter().find(|m| m.name() == moment)?;
            Some(((effect.name(), moment.name()), nth.parse().ok().filter(|n| *n > 0)?))
        };
        text.split(',')
            .map(str::trim)
            .filter(|e| !e.is_empty())
            .map(|e| {
                entry(e).ok_or_else(|| format!("ETCD_OPERATOR_FAILPOINTS: {e:?} is not effect:moment[@n]"))
            })
            .collect()
    }

    pub(crate) fn check() -> Result<(), String> {
        plan().as_ref().map(|_| ()).map_err(Clone::clone).and(super::slow::check())
    }

    pub(crate) fn hit(effect: Failpoint, moment: Moment) -> bool {
        let key = (effect.name(), moment.name());
        let Some(nth) = plan().as_ref().ok().and_then(|p| p.get(&key)) else { return false };
        let mut reached = REACHED.lock().unwrap_or_else(PoisonError::into_inner);
        let count = reached.get_or_insert_default().entry(key).or_default();
        *count += 1;
        *count == *nth
    }

    /// Whether an effect is in flight after which the process aborts.
    static LAST: AtomicBool = AtomicBool::new(false);

    /// Polls while the last effect is in flight. That takes milliseconds.
    pub(crate) async fn begin(effect: Failpoint) -> InFlight {
        let key = (effect.name(), Moment::After.name());
        let nth = plan().as_ref().ok().and_then(|p| p.get(&key)).copied();
        std::future::poll_fn(|context| {
            let reached = REACHED.lock().unwrap_or_else(PoisonError::into_inner);
            let count = reached.as_ref().and_then(|r| r.get(&key)).copied().unwrap_or_default();
            let last = nth == Some(count + 1);
            let free = if last { !LAST.swap(true, Ordering::SeqCst) } else { !LAST.load(Ordering::SeqCst) };
            if free {
                return Poll::Ready(InFlight { last });
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    }

    pub(crate) fn ended() {
        LAST.store(false, Ordering::SeqCst);
    }

    pub(crate) fn abort(effect: Failpoint, moment: Moment) {
        // This line tells the test that the failpoint caused the crash.
        let _ =
            writeln!(std::io::stderr(), "failpoint {}:{} reached, aborting", effect.name(), moment.name());
        std::process::abort();
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn every_effect_and_moment_can_be_named() {
            for effect in Failpoint::ALL.iter().copied() {
                for moment in ["before", "after", "lost"] {
                    let plan = parse(&format!("{}:{moment}@3", effect.name())).unwrap();
                    assert_eq!(plan.get(&(effect.name(), moment)), Some(&3));
                }
            }
        }

        /// Runs itself again with the variable, which is read once for each process.
        #[tokio::test(start_paused = true)]
        async fn an_effect_of_a_slow_operator_starts_late() {
            if std::env::var_os("ETCD_OPERATOR_SLOW_WRITES").is_none() {
                let mut again = std::process::Command::new(std::env::current_exe().unwrap());
                let output = again.arg("starts_late").env("ETCD_OPERATOR_SLOW_WRITES", "1").output().unwrap();
                return assert!(output.status.success(), "{output:?}");
            }
            let begin = tokio::time::Instant::now();
            drop(crate::before(Failpoint::CreatePod).await);
            assert!(!begin.elapsed().is_zero());
        }

        #[test]
        fn a_typing_error_is_refused() {
            for text in
                ["create-pods:before", "create-pod", "create-pod:never", "create-pod:before@0", "x:y@z"]
            {
                assert!(parse(text).is_err(), "{text}");
            }
        }
    }
}
