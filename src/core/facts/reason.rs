//! The one list of reasons. Conditions, Events, logs and metrics all use it, so a reason from one place can be
//! looked up in the others. Each doc comment is the reason's help text in `docs/reasons.md`. Its second paragraph is the remedy
//! that `kubectl etcd doctor` prints, with the real names in place of `<cluster>`, `<member>` and `<schedule>`.
//!
//! A reason's name is part of the API: users alert on it. A change needs an upgrade step in the changelog.

use std::fmt;
use std::str::FromStr;

/// How the operator and the plugin treat a reason. Each reason lists its classes in brackets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// It keeps etcd from serving.
    Fault,
    /// Members do not serve, for a cause that the reason does not name.
    Symptom,
    /// A change is under way or late, and the message names the member that blocks the change.
    QuotesCause,
    /// No quorum serves, so no backup can be taken.
    NoQuorum,
    /// The cluster starts or stops on request.
    Planned,
    /// A part of the spec is not applied.
    Refusal,
    /// An EtcdCluster does not reach its spec until a user acts.
    Stalls,
    /// With Progressing=False, nothing is left to do. Clients that are to move to TLS may themselves wait for Ready.
    Settled,
    /// With Ready=False, an object of any kind but EtcdCluster has failed.
    Failure,
    /// The operator changes no member until a user removes the problem.
    Halt,
    /// The set of members is certain during this halt, so a lost Pod is still replaced.
    ReplacesPods,
    /// The operator cannot log in to etcd.
    LockedOut,
    /// A user cures it in etcd, where no watch sees that. The status follows with the operator's next probe.
    CuredInEtcd,
    /// A lost quorum explains this failure of a backup.
    NeedsQuorum,
}

macro_rules! reasons {
    ($( $(#[doc = $doc:literal])+ $severity:ident $name:ident $([$($class:ident),+])?, )+) => {
        /// The reason of a condition or an Event.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Reason { $( $(#[doc = $doc])+ $name, )+ }

        impl Reason {
            /// Every reason there is.
            pub const ALL: &'static [Self] = &[ $( Self::$name, )+ ];

            /// The name in conditions, Events, log lines and metric labels.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $( Self::$name => stringify!($name), )+ }
            }

            /// Whether an Event with this reason has the type Warning.
            #[must_use]
            pub const fn is_warning(self) -> bool {
                matches!(self.severity(), Severity::Warning)
            }

            /// Whether only the Go operator reports it. A cluster that is taken over may still have it in a condition.
            #[must_use]
            pub const fn is_reserved(self) -> bool {
                matches!(self.severity(), Severity::Reserved)
            }

            /// Whether the reason has this class.
            #[must_use]
            pub fn is(self, class: Class) -> bool {
                self.classes().contains(&class)
            }

            /// What the reason means and what to do next, in Markdown.
            #[must_use]
            pub const fn help(self) -> &'static str {
                match self { $( Self::$name => concat!($( $doc, "\n" ),+).trim_ascii(), )+ }
            }

            const fn classes(self) -> &'static [Class] {
                match self { $( Self::$name => &[$($(Class::$class),+)?], )+ }
            }

            const fn severity(self) -> Severity {
                match self { $( Self::$name => Severity::$severity, )+ }
            }
        }

        enum Severity { Normal, Warning, Reserved }
    };
}

reasons! {
    // Available, Progressing, Degraded: the names that the Go operator uses.

    /// Every voter serves, and etcd has a leader.
    Normal QuorumHealthy,
    /// A quorum serves, but not every member does. Reads and writes work. The condition Degraded names the member.
    Normal QuorumAvailable,
    /// The Go operator found a running cluster and recognised it by its cluster ID.
    Reserved ClusterDiscovered,
    /// The cluster is scaled to zero, so no Pod runs. Every member keeps its volume.
    ///
    /// Raise replicas to resume, as with `kubectl scale etcdcluster <cluster> --replicas=3`.
    Normal Paused [Settled],
    /// etcd has no quorum and accepts no writes. The operator removes no member and starts no new cluster.
    ///
    /// Bring back the Pods and nodes of the missing members. Only if they are gone for good, [recover from one
    /// member](restore.md#recover-a-lost-quorum) with `kubectl etcd recover <cluster>`. That loses the writes that only the
    /// other members had. If no member has data, [restore a backup](restore.md#restore-in-place) with `kubectl etcd restore <cluster>
    /// --in-place --skip-snapshot`, which loses all writes since the backup.
    Warning QuorumLost [Symptom, NoQuorum],
    /// etcd is down: no member answers the operator, and no Pod is Ready.
    ///
    /// Run `kubectl describe pod <member>` for each member.
    Warning ClusterUnreachable [Symptom, NoQuorum],
    /// The operator cannot reach members whose Pods are Ready, so they probably still serve clients. The operator does not
    /// change those members.
    ///
    /// Check NetworkPolicies for port 2379, and the Pod network of the operator's node. With TLS, also check for an expired
    /// certificate.
    Warning OperatorCutOff [Symptom],
    /// The cluster did not form within progressDeadlineSeconds. The operator keeps retrying.
    ///
    /// Fix what the message names, and see `kubectl describe pod <member>` for the first member.
    Warning BootstrapFailed [Symptom, QuotesCause],
    /// A change did not finish within progressDeadlineSeconds. The operator keeps retrying.
    ///
    /// Fix what the message names, or revert the edit with `kubectl edit etcdcluster <cluster>`.
    Warning DeadlineExceeded [QuotesCause],
    /// The spec asks for certificates from cert-manager, which is not installed. A cluster that already has certificates
    /// keeps running with them.
    ///
    /// Install cert-manager. Reconciliation then resumes.
    Warning CertManagerNotInstalled,
    /// etcd requires a login, but the spec has no auth. The members keep running, and the operator does not change them.
    ///
    /// Put root's password into a Secret, under the key password, and name that Secret in spec.auth. Or run `kubectl etcd run
    /// <cluster> --credentials-secret SECRET -- etcdctl auth disable`, which lets every client in.
    Warning AuthRequiredNotConfigured [Stalls, LockedOut, CuredInEtcd],
    /// etcd rejects the operator's root password. The members keep running, and the operator does not change them.
    ///
    /// Put the [current root password](auth.md#when-the-operator-cannot-log-in) into the Secret that the message names.
    Warning AuthCredentialsRejected [LockedOut],
    /// The Secret with the root password is missing, cannot be read, or has no valid password.
    ///
    /// Fix the Secret, or its name in spec.auth.rootCredentialsSecretRef. Reconciliation then resumes.
    Warning AuthCredentialsUnusable,
    /// Authentication is not on yet, so the client Service of this new cluster has no endpoints.
    ///
    /// If that lasts, see the condition Degraded and the operator's log.
    Normal AuthPending [Planned],
    /// The operator's login to etcd times out, although a quorum of Pods is Ready. The members keep running, and the operator
    /// keeps retrying.
    ///
    /// Raise the members' CPU limit, or check their disk latency.
    Warning AuthLoginSlow,
    /// mTLS was removed from the spec. The operator restarts no member without mTLS until you confirm that.
    ///
    /// Put the operator's client certificate back into spec.tls.client, or [confirm the change](tls.md#ending-mutual-tls).
    Warning MutualTlsRemoved,
    /// etcd has the users and roles of spec.auth.
    Normal UsersApplied,
    /// A change of users or roles waits until the operator can work on the cluster. The other conditions show why it
    /// cannot.
    Normal UsersPending,
    /// A user [lost the permission to read](auth.md#users-and-roles), and a member may still serve its watches. The operator
    /// restarts each member once to end them.
    Normal PermissionRevoked,
    /// The operator cannot read or change etcd's users and roles, so a removed user may still have access. The operator keeps
    /// retrying.
    ///
    /// Read etcd's error in the operator's log, for the step that the message names.
    Warning UsersNotApplied,
    /// spec.auth has neither users nor roles, but users of an earlier spec still have access.
    ///
    /// List those users again, or set spec.auth.users to an empty list to delete them.
    Warning UsersLeftBehind,
    /// Each entry of spec.clients has a Secret with all that it needs.
    Normal ClientSecretsWritten,
    /// The Secret of a client waits for the cluster's certificates, or for cert-manager. The message says which.
    Normal ClientSecretPending,
    /// A client was [removed from spec.clients](connect.md#removing-a-client), and a member may still serve it. The operator
    /// revokes its certificates, and restarts each member once to close its connections.
    Normal ClientRemoved,
    /// The operator cannot give a client [all that it needs](connect.md#if-a-secret-is-incomplete).
    ///
    /// Take the step that the message names.
    Warning ClientSecretIncomplete,
    /// A user's Secret is missing, lacks the label password-for, or has no valid password. A new user is not created, and an
    /// existing user keeps its password.
    ///
    /// Fix the Secret that the message names.
    Warning UserPasswordUnusable,
    /// A user names a role that is not in spec.auth.roles, and is not granted that role.
    ///
    /// Add the role, or fix its name.
    Warning UserRoleUnknown,
    /// A user has no password, and mTLS is off, so the user cannot log in.
    ///
    /// Set the user's passwordSecretRef, or turn mTLS on.
    Warning UserCannotLogIn,
    /// The Go operator read the spec for the first time.
    Reserved InitialSnapshot,
    /// The operator is applying a changed spec. The message shows the progress.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal SpecChanged [QuotesCause],
    /// The new cluster [waits for the creation of others](fleets.md#rate-limits), and starts by itself.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal CreationQueued,
    /// The first member has not formed the cluster yet.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal WaitingForSeed [QuotesCause, Planned],
    /// The progress deadline passed, and the Go operator was retrying.
    Reserved RetryAfterDeadline,
    /// The cluster matches its spec.
    Normal Reconciled [Settled],
    /// At least one member does not serve.
    ///
    /// Run `kubectl describe pod <member>` and `kubectl logs <member>`.
    Warning MembersUnhealthy [Symptom],
    /// The PDB allows the eviction of voters as long as a quorum remains.
    Normal BudgetLeavesQuorum,
    /// With one or two voters, no Pod can be evicted without losing quorum, so the PDB [blocks node
    /// drains](troubleshooting.md#a-drain-is-blocked).
    ///
    /// Set replicas to 3, or [evacuation](maintenance.md#replacing-nodes) to move members off drained nodes. Or delete the Pod
    /// and accept an outage. A member in memory loses its data with its Pod.
    Normal BudgetBlocksDrain,
    /// The PDB refuses evictions for now, because a voter does not serve, has yet to join, is being defragmented or has a
    /// broken link. Node drains wait until that is over.
    ///
    /// Hold back node drains until `kubectl etcd wait <cluster>` ends.
    Normal BudgetExhausted,
    /// Members cannot connect to each other, so losing the leader may cost the quorum. The PDB refuses evictions meanwhile.
    ///
    /// Check the network and NetworkPolicies between their Pods on port 2380, DNS, and the SANs of the peer certificate.
    Warning PeerUnreachable [Fault],

    // Invalid or risky specs.

    /// The spec is refused. It contradicts itself or asks for something impossible. The operator does not apply the spec, but
    /// still recreates missing Pods.
    ///
    /// Correct the field that the message names, with `kubectl edit etcdcluster <cluster>`.
    Warning InvalidSpec [Refusal, Stalls, Failure, Halt, ReplacesPods],
    /// A TLS Secret is missing, or etcd could not work with its content. A running cluster keeps its current certificates,
    /// and a new cluster waits.
    ///
    /// Create or correct the Secret that the message names, or correct its name with `kubectl edit etcdcluster <cluster>`.
    Warning CertificatesUnusable,
    /// A new certificate is not rolled out. It [failed on the first member](tls.md#one-member-first) and was rolled back, or
    /// it would cut off members or clients, or the members' Secret is missing. The members keep their current certificate.
    ///
    /// Take the step that the message names.
    Warning CertificatesHeldBack,
    /// The server certificate is not valid for the client Service, so clients that dial that Service reject it.
    ///
    /// Issue the certificate again with [the SAN](tls.md#your-own-secrets) that the message names. No member restarts.
    Warning CertificateLacksName,
    /// The peer port has no TLS although clients are checked, or members run with --peer-auto-tls. They accept any peer.
    ///
    /// Set tls.peer to [give them certificates](tls.md#turning-tls-on-and-off).
    Warning PeersUnverified,
    /// The next rollout that [turns TLS on or off](tls.md#turning-tls-on-and-off) cannot begin. The cluster keeps running
    /// unchanged.
    ///
    /// Take the step that the message names.
    Warning TlsChangeHeldBack,
    /// A certificate expires soon and has not been renewed.
    ///
    /// Renew the certificate in its Secret. With cert-manager, run `kubectl describe certificate` to see why the renewal
    /// fails.
    Warning CertificateExpires,
    /// A certificate or CA has expired, so new connections fail.
    ///
    /// Renew the Secrets in spec.tls. The operator then [replaces the members' certificates](tls.md#after-an-expiry).
    Warning CertificateExpired [Fault],
    /// The members' certificates no longer worked, so the operator has replaced them on all members at once. The operator
    /// restarts the members, even if that interrupts the quorum.
    ///
    /// With OnDelete or data in memory, restart them yourself as the message says.
    Warning CertificatesReplaced,
    /// The members still accept client certificates from a [CA that was removed](tls.md#former-client-cas) from `ca.crt`.
    /// That ends when the last known certificate from that CA expires.
    ///
    /// To end it now, set the annotation that the message names.
    Warning FormerCATrusted,
    /// This etcd version can crash at every start once another member has been removed, or it lets clients bypass their roles
    /// while authentication is enabled. The warning blocks nothing.
    ///
    /// Set spec.version to the version in the message, or a newer one. That also starts a member that already crashes.
    Warning VersionHasKnownBug,
    /// The members run with a quantity that is probably a mistake, such as 512m of memory, which is half a byte. A new
    /// quantity of that kind is refused with InvalidSpec.
    ///
    /// Correct it with `kubectl edit etcdcluster <cluster>`.
    Warning QuantityImplausible,
    /// Data in memory counts against resources.limits.memory, and that limit does not cover storage.size. etcd may be
    /// OOM-killed repeatedly.
    ///
    /// Raise the limit above the size.
    Warning MemoryLimitTooSmall,
    /// storage.size does not hold a database at its quota, the copy that a defragmentation makes, and etcd's WAL. The disks
    /// of all members may fill up, and etcd then exits.
    ///
    /// Raise storage.size, or lower options.quotaBackendBytes. The message has the numbers.
    Warning QuotaExceedsStorage,
    /// Large writes can fill the volumes with WAL files while the database stays small, and etcd then exits.
    ///
    /// Set options.snapshotCount to the number in the message, or raise storage.size.
    Warning WalExceedsStorage,
    /// options.autoCompactionRetention is a duration, but autoCompactionMode is revision, so etcd will hardly ever compact.
    ///
    /// Set the mode to periodic, or the retention to a number of revisions.
    Warning RetentionNotRevisions,
    /// The cluster has auth.allowPlaintext, so passwords may be readable on the network.
    ///
    /// [Turn TLS on](tls.md#turning-tls-on-and-off), then remove that field.
    Warning PasswordsUnencrypted,
    /// A client has a password, and a certificate whose CN logs it in without that password.
    ///
    /// Set commonName on the client.
    Warning CertificateBypassesPassword,
    /// A user has the name of the CN in the members' or the operator's certificate, so requests through etcd's HTTP gateway
    /// can act as that user without a login.
    ///
    /// Rename the user.
    Warning UserNameReserved,
    /// The Secret of `options.jwt` is missing, or its key does not fit `signMethod`. Members keep the key that they have.
    ///
    /// Correct the Secret.
    Warning JwtKeyUnusable,
    /// A member signs tokens with another key than the one in the Secret of `options.jwt`.
    ///
    /// Run `kubectl etcd restart <cluster>`.
    Warning JwtKeyNotInForce,
    /// With `selfSigned`, the members' certificate comes from a new CA on the date in the message.
    ///
    /// Before that, restart the clients that read `ca.crt` only at start.
    Warning ServerCAChanges,
    /// The client Service asks for an internal load balancer, which on EKS may be public.
    ///
    /// Delete the Service. The operator creates a private one, with another address.
    Warning ClusterExposed,
    /// A field of clientService has no effect.
    ///
    /// Change the field that the message names, with `kubectl edit etcdcluster <cluster>`.
    Warning ClientServiceFieldIgnored,
    /// deletionProtection is set, but the API server does not enforce it, or the operator cannot check that.
    ///
    /// Install [what the message names as missing](production.md#deletion-protection).
    Warning DeletionNotProtected,
    /// A database takes more than 80% of its quota, and the operator cannot make room by compacting. At the quota, etcd accepts no writes.
    ///
    /// Raise options.quotaBackendBytes with `kubectl edit etcdcluster <cluster>`, and storage.size if it lacks room for twice
    /// that. Or see what fills it with `kubectl etcd usage <cluster>`, then [compact and defragment](alerts.md#etcddatabasenearquota).
    Warning DatabaseNearQuota,

    // Snapshots.

    /// The snapshot is stored and verified.
    Normal SnapshotStored,
    /// The Pod that takes the snapshot is starting. If that lasts, see the Pod's events: a volume or a Secret may be
    /// missing.
    Normal SnapshotStarting,
    /// The snapshot is being taken.
    Normal SnapshotRunning,
    /// An attempt to take the snapshot failed, and the operator retries. The message has the error.
    Warning SnapshotRetried [NeedsQuorum],
    /// Every attempt to take the snapshot failed. The message has the last error.
    ///
    /// Fix the cause, and create the EtcdSnapshot again.
    Warning SnapshotFailed [Failure, NeedsQuorum],
    /// The snapshot cannot be stored as requested, for example because its name is taken in the bucket. Nothing was
    /// overwritten.
    ///
    /// Fix what the message names, and create the EtcdSnapshot again.
    Warning SnapshotRefused [Failure],
    /// The operator takes a snapshot before the first member gets the new version.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal SnapshotBeforeUpgrade,
    /// The members keep their version, because a voter does not serve, or the snapshot of updateStrategy.snapshotBefore is
    /// not stored. Other changes continue.
    ///
    /// Fix the cause that the message names.
    Warning UpgradeHeldBack [Refusal],
    /// The snapshot in bootstrap.restore is being restored into the first member's volume.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal Restoring,
    /// A restore has filled the volume of a new member. The message says from which backup, and up to which revision.
    Normal SnapshotRestored,
    /// Users, passwords or roles were changed between the restored snapshot and the target, or just after the target. The
    /// cluster has those of the snapshot.
    ///
    /// Repeat the changes, or restore a later point.
    Warning OlderUsersRestored,
    /// The snapshot cannot be restored, and the operator keeps retrying.
    ///
    /// Fix the cause that the message names. To use another snapshot, edit restoreInPlace. bootstrap.restore cannot be edited:
    /// delete a cluster that has never formed, and create it again.
    Warning RestoreFailed [Fault],
    /// The cluster's data is being replaced with the snapshot in restoreInPlace. The message has the [current
    /// phase](restore.md#follow-or-cancel-it) and what the operator waits for.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`. To keep the old data, remove spec.restoreInPlace before the phase
    /// Growing.
    Warning RestoringInPlace [Fault, NoQuorum],
    /// The restore in place cannot continue. No data was changed.
    ///
    /// Fix the cause that the message names before the request expires, or remove restoreInPlace.
    Warning RestoreHeldBack [Refusal],
    /// A restore could not go on, and [has expired](restore.md#a-blocked-request-expires). It never acts.
    ///
    /// Remove restoreInPlace or the EtcdPrefixRestore. If it comes from Git, remove it there, or the next sync asks again.
    /// Otherwise use `kubectl edit etcdcluster <cluster>`. If you still want the restore, fix the cause and ask again.
    Warning RequestExpired [Stalls],
    /// The operator refuses the request in restoreInPlace. The message says why.
    ///
    /// Change or remove the field.
    Warning RestoreRefused,
    /// The restore in place was cancelled, and the cluster keeps its data. If restoreInPlace is still set and has not
    /// expired, the restore starts again.
    Normal RestoreCancelled,
    /// The desired number of voters serve the data of the snapshot. You can remove restoreInPlace.
    Normal RestoredInPlace,
    /// clusterRef names an EtcdCluster that does not exist in this namespace.
    ///
    /// Create the EtcdSnapshot, EtcdPrefixRestore or EtcdDefrag again with the right name. An EtcdSnapshotSchedule waits for
    /// the cluster, and deletes no snapshot meanwhile.
    Warning ClusterNotFound,
    /// The operator does not know its own image, which helper Pods run. It runs outside of a Pod, its image lacks the agent, or RBAC does not let it
    /// read its Pod.
    ///
    /// Start the operator with --operator-image.
    Warning OperatorImageUnknown [Failure],

    // Restores of one prefix.

    /// The keys of a prefix are being restored, or compared in a dry run.
    Normal PrefixRestoring,
    /// The keys of the prefix are restored.
    Normal PrefixRestored,
    /// A dry run has counted the keys that a restore would change. Nothing was changed.
    Normal PrefixCompared,
    /// An attempt to restore the keys failed. The next attempt continues where that one stopped. The message has the error.
    Warning PrefixRestoreRetried,
    /// The keys were not restored. The message says why, and whether the prefix may hold some of them.
    ///
    /// Fix the cause, and [create another EtcdPrefixRestore](restore.md#if-a-prefix-restore-is-interrupted).
    Warning PrefixRestoreFailed,

    // Defragmentation.

    /// A member is being defragmented and does not answer until that is done. All other changes wait.
    ///
    /// Wait for its end. If no operator runs and the client Service still leaves out a member, remove the label serves-for
    /// from the selector with `kubectl edit service <cluster>-client`.
    Normal Defragmenting,
    /// The databases with enough space to reclaim were defragmented.
    Normal Defragmented,
    /// The member was skipped, because it has less space to reclaim than the rule requires.
    Normal LittleToReclaim,
    /// A member could not be defragmented, so the remaining members were skipped.
    ///
    /// See the message, and `kubectl logs <member>`. If an EtcdDefrag asked for the defragmentation, create it again.
    Warning DefragFailed [Failure],
    /// The EtcdDefragPolicy could not start on the clusters that the message names. They are retried at the next scheduled
    /// time. A defragmentation starts only while all members serve and no other change is in progress.
    Warning DefragMissed,
    /// The EtcdDefragPolicy creates runs on its schedule.
    Normal Scheduled,
    /// The EtcdDefragPolicy creates no runs, because spec.suspend is set.
    Normal Suspended,
    /// The EtcdDefragPolicy creates no runs, because its schedule, time zone or selector is invalid.
    ///
    /// Fix the field that the message names.
    Warning InvalidSchedule,
    /// An older EtcdDefrag for this cluster goes first. Only one runs at a time.
    Normal AnotherDefragFirst,
    /// The operator has disarmed the NOSPACE alarm, because every database has room again.
    Normal SpaceFreed,
    /// History neared the quota, the volume size or the memory limit, so the operator has [compacted its oldest part](space.md#compaction).
    Normal HistoryCompacted,

    // Schedules of snapshots and defragmentations.

    /// Snapshots are taken, or clusters defragmented, on schedule.
    Normal ScheduleActive,
    /// spec.suspend is set, so no run starts and no snapshot is deleted. Set it to false to resume.
    Normal ScheduleSuspended,
    /// No snapshot was stored for two or more scheduled times. The message has the last error.
    ///
    /// Fix the cause that the message names. The next snapshot of the schedule ends the warning. Until then, save the data with
    /// `kubectl etcd backup now <cluster> --schedule <schedule>`.
    Warning StaleBackup [Failure, NeedsQuorum],
    /// A scheduled snapshot was skipped, because the previous one was still being taken.
    ///
    /// If that repeats, take snapshots less often or use faster storage.
    Warning SnapshotSkipped [NeedsQuorum],
    /// A snapshot was deleted under the retention of its schedule. The message says what happened to its file.
    Normal SnapshotExpired,
    /// The file of an expired snapshot cannot be deleted, and the operator retries. The message has the error, for example
    /// that the credentials lack s3:DeleteObject.
    Warning SnapshotNotDeleted,
    /// A snapshot passed its sample restore: etcd runs on its data.
    Normal SnapshotVerified,
    /// The sample restore of a snapshot failed. The operator retries, and keeps the last snapshot that passed. The message
    /// has the error, and the [runbook](alerts.md#etcdbackupnotverified) says what to do.
    Warning VerificationFailed [Failure],
    /// The continuous backup waits for its Pod or for its first snapshot.
    Normal RecorderStarting,
    /// The continuous backup lacks writes or changes of users, or its recorder does not report. The message has the cause,
    /// and the [runbook](alerts.md#etcdbackuplagging) says what to do.
    Warning BackupLagging [NeedsQuorum],
    /// Revisions were lost to the continuous backup, usually to a compaction while its recorder was down. The operator
    /// takes a snapshot, with which a new window begins.
    Warning BackupGap,
    /// A stored snapshot or segment is gone from the store, or was replaced. If that is the newest snapshot, the operator
    /// takes another.
    ///
    /// Check the bucket's lifecycle rules, and what else may delete there. `kubectl etcd backup verify <cluster>` names every
    /// missing file.
    Warning BackupFileMissing,

    // Recovery from lost quorum.

    /// The cluster is being recovered from the member that the annotation recover-from names. The message has the [current
    /// phase](restore.md#recover-a-lost-quorum) and what the operator waits for.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Warning Recovering [Fault, NoQuorum],
    /// The cluster continues with the data of one member, and scales up from there. Writes that only the lost members had
    /// are gone.
    Warning Recovered,
    /// The recovery was cancelled before any data was changed, because the annotation was removed, the request expired or the quorum returned.
    /// The stopped members start again.
    Normal RecoveryCancelled,
    /// The operator [refuses the recovery](restore.md#recover-a-lost-quorum) that the annotation recover-from requests. The
    /// message says why.
    ///
    /// Change or remove the annotation.
    Warning RecoveryRefused,

    // Reasons that halt all changes until a user intervenes.

    /// EtcdMembers, Pods or PVCs of a former cluster with this name exist, and the operator [cannot adopt
    /// them](restore.md#when-the-operator-does-not-adopt). It forms no new cluster beside them.
    ///
    /// Take the steps in the message. `kubectl etcd volumes <cluster>` lists the PVCs.
    Warning FormerCluster [Halt],
    /// EtcdMembers of this cluster have no owner, as after a restore of Kubernetes objects or after the Go operator's
    /// migration tool. The operator adopts them within seconds.
    ///
    /// If that lasts, remove the obstacle that the message names.
    Warning MemberWithoutOwner,
    /// An object with a name that the cluster needs exists and does not belong to the cluster. The operator does not change
    /// that object.
    ///
    /// Give the cluster another name if the object is in use. Otherwise save its content, then delete it. Deleting a PVC
    /// destroys its data, and deleting a Secret destroys its keys.
    Warning ForeignObject,
    /// A member answers with a cluster ID other than status.clusterID. The operator has stopped all changes.
    ///
    /// Before you do anything else, find out which cluster runs in that Pod.
    Warning ForeignClusterID [Stalls, Halt, CuredInEtcd],
    /// etcd lists a member that has no EtcdMember and that the operator did not add. The operator has stopped all changes.
    ///
    /// If the member is not needed, [remove it](troubleshooting.md#etcd-lists-a-member-without-an-etcdmember) with `kubectl
    /// etcd remove-member <ID> --pod <member>`. A removed member can never rejoin with its data.
    Warning UnexplainedMember [Stalls, Halt, ReplacesPods, CuredInEtcd],
    /// The EtcdMembers of all voters were deleted, but the EtcdCluster still exists. The operator keeps each member and its
    /// volume until a replacement is a voter.
    ///
    /// Delete no Pod, and follow the replacements with `kubectl etcd wait <cluster>`. If the cluster was meant to go, delete
    /// the EtcdCluster instead.
    Warning LastMemberKept,
    /// All EtcdMembers of the cluster are gone, and their volumes with them. The operator starts no new cluster under this
    /// name.
    ///
    /// Put the PVCs back, and the operator adopts them. Or [restore a backup](restore.md#restore-in-place) with `kubectl etcd restore
    /// <cluster> --in-place --skip-snapshot`, which loses all writes since the backup.
    Warning AllMembersLost [Fault, NoQuorum, Stalls],
    /// Reconciliation is paused, so no member is repaired and no edit is applied. The operator only renews certificates
    /// and compacts history.
    ///
    /// Run `kubectl etcd resume <cluster>`, which removes the annotation reconcile-paused.
    Normal ReconcilePaused [Settled],
    /// The CRDs are older than the operator, so the API server drops a part of the status. The operator has stopped all
    /// changes, but still recreates missing Pods.
    ///
    /// [Apply the CRDs](upgrading.md) of the operator's release. Reconciliation resumes within a minute.
    Warning CrdsOutdated [Stalls, Halt, ReplacesPods],

    // A member's volume and Pod.

    /// The member's PVC is gone, and its data with it. The operator replaces the member if the others hold a quorum.
    ///
    /// With a quorum, follow the replacement with `kubectl etcd wait <cluster>`. Without one, take the steps of
    /// [QuorumLost](restore.md#recover-a-lost-quorum).
    Warning VolumeMissing [Fault, Failure],
    /// The member's PVC is not the volume recorded for it, so its Pod does not start. The operator replaces the member if the
    /// others hold a quorum.
    ///
    /// Find out what replaced the PVC. With a quorum, follow the replacement with `kubectl etcd wait <cluster>`. Without one,
    /// take the steps of [QuorumLost](restore.md#recover-a-lost-quorum).
    Warning VolumeReplaced [Fault, Failure],
    /// The member's PVC is being deleted, and its data lasts only as long as the Pod. The operator replaces the member while
    /// it still serves.
    ///
    /// Do not delete Pod `<member>`. Follow the replacement with `kubectl etcd wait <cluster>`.
    Warning VolumeTerminating [Fault],
    /// The changed spec is rolled out one member at a time. Each member restarts only while all others serve.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal RollingUpdate [QuotesCause],
    /// The rollout [waits for those of other clusters](fleets.md#one-change-for-many-clusters), and starts by itself.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal RolloutQueued,
    /// A change waits for the [maintenance window](maintenance.md#maintenance-windows). The message says when that opens.
    ///
    /// To roll out now, remove updateStrategy.maintenanceWindow with `kubectl edit etcdcluster <cluster>`.
    Normal OutsideMaintenanceWindow [Settled],
    /// updateStrategy.maintenanceWindow never opens, so only urgent changes roll out.
    ///
    /// Correct the field that the message names.
    Warning MaintenanceWindowInvalid,
    /// Members restart one at a time, because the trusted CAs have changed or a new certificate is tested on one member
    /// first. etcd loads CAs only at startup.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal CertificatesChanged,
    /// A member restarts for another quota or snapshot count, during the rollout of other settings. It keeps those that it has.
    Normal QuotaChanged,
    /// TLS is being turned on or off. Members restart one at a time, in up to three rollouts.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal TlsChanging [QuotesCause],
    /// The client port accepts both plaintext and TLS connections.
    ///
    /// [Move your clients](tls.md#moving-clients), then set the annotation clients-use as the message says.
    Normal AwaitingClients [Settled],
    /// A rolling restart was requested with `kubectl etcd restart` or the annotation restarted-at. Each member restarts
    /// once, while all others serve.
    Normal RestartRequested,
    /// A volume was expanded, and its file system or etcd's quota grows only with a new Pod. The operator restarts the members
    /// one at a time.
    Normal VolumeGrows,
    /// A volume cannot be expanded, because its StorageClass or CSI driver does not allow that.
    ///
    /// Set allowVolumeExpansion on the StorageClass, or delete the EtcdMembers one at a time. Each replacement gets a volume
    /// of the new size, and the old volume is then deleted.
    Warning VolumeCannotGrow,
    /// spec.storage names another StorageClass or a smaller size. Members are replaced one at a time, and each is removed
    /// after its replacement is a voter.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal StorageChanged,
    /// The data would not fit into the volumes that the spec asks for, so no member is replaced. The message has the numbers.
    ///
    /// Raise storage.size, revert the change of storage, or make the database smaller.
    Warning StorageChangeRefused [Refusal, Stalls],
    /// The data would not fit into the quota that the spec asks for, so members keep their quota. The message has the
    /// numbers.
    ///
    /// Raise options.quotaBackendBytes, or make the database smaller.
    Warning QuotaChangeRefused [Refusal, Stalls],
    /// An edit failed on a member, and was [rolled back](maintenance.md#a-change-that-fails). The rollout pauses. The
    /// message says whether the operator tries again.
    ///
    /// Correct or revert the edit with `kubectl edit etcdcluster <cluster>`. If the cause was outside the spec and is gone,
    /// retry with `kubectl etcd restart <cluster>`.
    Warning RolledBack [Refusal, Stalls],
    /// etcd exited because its volume is full, and has not served since.
    ///
    /// Raise storage.size.
    Warning VolumeFull [Fault],
    /// etcd cannot go from the running version to the one in the spec. The cluster continues unchanged.
    ///
    /// Set the version that the message names with `kubectl edit etcdcluster <cluster>`, or confirm a
    /// [downgrade](maintenance.md#downgrading) as the message says.
    Warning VersionStepRefused [Refusal, Stalls],
    /// The operator could not enable or cancel etcd's [downgrade](maintenance.md#downgrading), and retries. The Event has
    /// etcd's error.
    Warning DowngradeCallFailed,
    /// The member kept its data in its Pod's memory, and the Pod is gone. The operator replaces the member if the others hold
    /// a quorum.
    ///
    /// Without a quorum, save a snapshot from a member that still runs, and [restore](restore.md#restore-into-a-new-cluster) that snapshot or a
    /// backup into a new cluster. Deleting the other Pods destroys the last copies of the data.
    Warning MemoryLost [Fault, Failure],
    /// The member's data directory is empty, but it had data before. The member never votes again, and the operator replaces
    /// it if the others hold a quorum.
    ///
    /// Find out what emptied PVC `data-<member>`. With a quorum, follow the replacement with `kubectl etcd wait <cluster>`.
    /// Without one, take the steps of [QuorumLost](restore.md#recover-a-lost-quorum).
    Warning DataDirectoryEmpty [Fault],
    /// etcd cannot read the member's data. The operator replaces the member if the others hold a quorum.
    ///
    /// Check the disk of PVC `data-<member>`. With a quorum, follow the replacement with `kubectl etcd wait <cluster>`. Without
    /// one, keep that PVC, and take the steps of [QuorumLost](restore.md#recover-a-lost-quorum).
    Warning DataDamaged [Fault],
    /// The member's Node was deleted with its volume five minutes ago, or has been gone for longer than
    /// --replace-lost-node-after. The operator replaces the member if the others hold a quorum.
    ///
    /// If the [node is gone for good](troubleshooting.md#a-node-is-gone-for-good), run `kubectl delete node <node>` so that
    /// the Pod can be deleted.
    Warning NodeLost [Fault],
    /// The member's node is cordoned, tainted or deleted, so the member [moves to another node](maintenance.md#replacing-nodes)
    /// after evacuation.afterSeconds.
    Normal NodeUnschedulable,
    /// The spec asks for evacuation, but the operator cannot read Nodes.
    ///
    /// Allow it to list and watch them.
    Warning NodesUnknown,
    /// Voters share a node while another node is free, so the operator [moves one voter](maintenance.md#voters-that-share-a-node).
    Normal VoterMoves,
    /// Losing one node or zone would cost the quorum. The operator cannot [move a voter](maintenance.md#voters-that-share-a-node).
    ///
    /// Make room on another node or zone, then move a voter with `kubectl etcd replace-member <member>`. It stays until its
    /// successor votes.
    Warning SingleFailureDomain,
    /// Members hold different data, so etcd has raised the CORRUPT alarm. The operator does not add or remove members on its
    /// own.
    ///
    /// Follow the message's [steps](troubleshooting.md#members-hold-different-data), which replace the member that differs.
    Warning CorruptAlarm [Fault],
    /// A database is at its quota, so etcd has raised the NOSPACE alarm and accepts no writes.
    ///
    /// Raise options.quotaBackendBytes with `kubectl edit etcdcluster <cluster>`, and storage.size if it lacks room for twice
    /// that. Or delete keys and run
    /// `kubectl etcd compact <cluster>`, which destroys the history of all keys. The operator then [defragments and disarms
    /// the alarm](space.md#a-database-is-full). If no operator runs, do that with `kubectl etcd defrag --pod MEMBER` for
    /// each member, and `kubectl etcd alarm disarm <cluster>`.
    Warning NoSpaceAlarm [Fault],
    /// No node fits the member's Pod. The message is from the scheduler.
    ///
    /// Add a node that fits, or change the resources, nodeSelector, affinity or tolerations with `kubectl edit etcdcluster
    /// <cluster>`. If an anti-affinity needs more nodes than there are, relax it.
    Warning PodUnschedulable [Fault],
    /// The image cannot be pulled.
    ///
    /// Correct spec.version, the image repository or imagePullSecrets with `kubectl edit etcdcluster <cluster>`.
    Warning ImagePullFailed [Fault],
    /// etcd keeps crashing. The message has its last error.
    ///
    /// Correct what the message names. For the full log, run `kubectl logs <member> --previous`. Keep the member's volume
    /// while there is no quorum.
    Warning PodCrashLooping [Fault],
    /// etcd was OOM-killed.
    ///
    /// Raise resources.limits.memory with `kubectl edit etcdcluster <cluster>`.
    Warning PodOutOfMemory [Fault],
    /// The kubelet cannot create the container, usually because a Secret or a volume is missing. Or an injected container
    /// fails, such as a mesh's sidecar.
    ///
    /// Correct what the message names. `kubectl describe pod <member>` has more.
    Warning PodCannotStart [Fault],
    /// The Pod has terminated, for example because it was evicted. The operator creates a new Pod, with a growing delay if
    /// that repeats.
    ///
    /// Find the cause with `kubectl etcd events <cluster>`.
    Warning PodEnded [Fault],
    /// The Pod is being deleted. If that lasts, its [node may be gone](troubleshooting.md#a-node-is-gone-for-good).
    Normal PodTerminating,
    /// The API server refused a write of the operator. The message has its error. The usual causes are an admission policy or
    /// webhook, a ResourceQuota, or a missing RBAC permission.
    ///
    /// Change the rule that the message names, or make the spec meet it with `kubectl edit etcdcluster <cluster>`. Members take
    /// spec.resources, and the Pods of backups take spec.helperPods.resources. For quotas and default limits, see `kubectl
    /// describe resourcequota,limitrange`.
    Warning ObjectRefused,

    // Joining and leaving.

    /// Members change one at a time, and another member goes first.
    Normal AnotherMemberFirst,
    /// Another member is a learner, and etcd allows only one learner at a time.
    Normal LearnerPresent,
    /// A new member has not started yet.
    ///
    /// If that lasts, run `kubectl describe pod <member>`.
    Warning MemberNotStarted,
    /// A learner or the first member has made no progress for a minute, although etcd runs. The message has the likely cause.
    ///
    /// Check what the message names, and `kubectl logs <member>`.
    Warning MemberStuck [Fault],
    /// The replacement becomes a voter before the old member is removed.
    Normal ReplacementFirst,
    /// The learner is copying data from the leader. A large database takes minutes.
    Normal AwaitingLearnerSync,
    /// The learner does not answer reliably, so the operator does not promote it.
    ///
    /// If that lasts, run `kubectl logs <member>`.
    Warning LearnerNotAnswering,
    /// A change waits, because too few voters serve to keep the quorum.
    ///
    /// Bring back the voters that `kubectl etcd health <cluster>` shows as down.
    Warning AwaitingQuorum,
    /// A change waits, because another voter does not serve.
    ///
    /// Bring back the voter that `kubectl etcd health <cluster>` shows as down.
    Warning VoterNotServing,
    /// The operator refuses to remove the last voter.
    ///
    /// To remove the cluster, delete the EtcdCluster.
    Warning LastVoter,
    /// etcd refused a change with "unhealthy cluster", because its voters must have been connected for 5 seconds. The
    /// operator retries. If that lasts, check the network between the members.
    Normal UnhealthyCluster,
    /// The cluster has not formed yet, so its membership cannot change.
    Normal NotFormed,
    /// The operator has not checked this yet.
    ///
    /// Run `kubectl etcd status <cluster>` again in a minute.
    Normal NotKnownYet [Symptom],
    /// The operator is creating or updating an object.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal InProgress,
    /// A member is joining and is not a voter yet.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal MemberJoining [QuotesCause],
    /// The member's volume and Pod are prepared while others join before it. Its Pod waits in an init container, and starts
    /// by itself.
    Normal WaitingToJoin,
    /// The last membership change got no clear answer from etcd, and may still take effect. The operator makes no other
    /// change meanwhile, and continues by itself once etcd answers.
    Warning MembershipInDoubt,
    /// etcd lists the member, and the member has answered.
    Normal MemberJoined,
    /// The member has not joined etcd yet.
    Normal NotJoined,
    /// The member is a voter and serves linearizable reads.
    Normal MemberServing,
    /// The member does not serve.
    ///
    /// Find the cause with `kubectl etcd events <cluster>` and `kubectl logs <member>`.
    Warning MemberNotServing,
    /// The member is a learner, which does not count towards the quorum.
    Normal MemberIsLearner,
    /// The member is being removed from the cluster.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Normal MemberLeaving [QuotesCause],
    /// etcd no longer lists this member, so the member can never rejoin. The operator replaces it.
    ///
    /// Follow it with `kubectl etcd wait <cluster>`.
    Warning RemovedFromEtcd [Failure],
    /// etcd does not list this member yet. Members join one at a time.
    Normal NotListed,
    /// etcd lists another member ID at this peer URL than the recorded one. The operator has stopped all changes to the
    /// cluster.
    ///
    /// Compare the IDs with `kubectl etcd members <cluster>`, and take the step that the message names.
    Warning MemberIdMismatch [Stalls, Halt, CuredInEtcd],
    /// The member is paused, because replicas is 0. Raise replicas to resume.
    Normal Dormant [Planned],
    /// The member runs the version in the spec.
    Normal VersionMatches,
    /// The member does not run the version in the spec. The next rollout updates it.
    Normal VersionDiffers,

    // The operator itself.

    /// A part of the operator keeps failing on this cluster, and is retried with backoff.
    ///
    /// Fix what the message names. If it names nothing that you can change, report a bug with the operator's log.
    Warning OperatorFault,
    /// An operator in another namespace manages the same clusters. This operator waits until the other has stopped, and then
    /// starts by itself.
    ///
    /// Uninstall one of the two, or give each its own namespaces with --watch-namespace.
    Warning AnotherOperatorRunning,
    /// The operator lost its leader election Lease, so it has stopped all changes and restarts. Another replica takes over,
    /// if there is one.
    Warning NotOwner,
    /// The operator skips this object. It is not valid for this API version, is too large, or its namespace has used up its
    /// share of the operator's memory.
    ///
    /// Fix what the message names.
    Warning UnreadableObject,

    // Causes that the diagnosis finds. They appear in `kubectl etcd doctor`, and some in status.problem.

    /// A member's PVC gets no volume. The conditions report this under the Pod's reason, such as PodUnschedulable.
    ///
    /// Compare storage.storageClassName with `kubectl get storageclass`, and correct it with `kubectl edit etcdcluster
    /// <cluster>`. If it is right, run `kubectl describe pvc data-<member>`, and check the provisioner.
    Warning VolumeNotBound,
    /// A new member reaches no other member. It has never had data, so none is lost. The conditions report this as
    /// PodCrashLooping.
    ///
    /// Check DNS in its Pod, NetworkPolicies for port 2380, and the peer certificate. The failed calls are in `kubectl logs
    /// <member> --previous`.
    Warning CannotJoin,
    /// Backups of the cluster fail. The message names the EtcdSnapshotSchedule and its own reason.
    ///
    /// Correct what the message names, in the store, its Secret or `kubectl edit etcdsnapshotschedule <schedule>`. Then test it
    /// with `kubectl etcd backup now <cluster> --schedule <schedule>`.
    Warning BackupFailing,
    /// No schedule backs up the cluster.
    ///
    /// [Set one up](backup.md) with `kubectl etcd backup schedule <cluster> --to s3://BUCKET/KEY --region REGION --secret
    /// SECRET --keep-days 7`. If one is suspended, set its spec.suspend to false.
    Normal NoBackup,
    /// A member's node is down.
    ///
    /// Bring the node back. If it is [gone for good](troubleshooting.md#a-node-is-gone-for-good), delete its Node. If the
    /// volume was on that node and the other members hold a quorum, run `kubectl etcd replace-member <member>`, which deletes
    /// the volume.
    Warning NodeNotReady,
    /// A Service does not lead to the members. The operator repairs that within seconds.
    ///
    /// If it lasts, check that the operator runs and that reconciliation is not paused, and stop the tool that edits or deletes
    /// the object.
    Warning ServiceBroken,
    /// A member is far behind the others.
    ///
    /// Compare the disk latency and the CPU limit of `<member>` with those of the other members.
    Warning MemberLagging,
    /// The plugin cannot reach a member whose Pod is Ready, so the member probably serves.
    ///
    /// Check that you may create pods/portforward, and read the cluster's Secrets.
    Normal MemberNotProbed,
    /// More than half of a database file is free space.
    ///
    /// Reclaim it with `kubectl etcd defrag <cluster>`.
    Normal DatabaseFragmented,
    /// No member uses some volumes of this cluster, or of a former cluster with its name.
    ///
    /// Run `kubectl etcd volumes <cluster>`. Deleting a PVC destroys its data, so keep them until the cluster has all the
    /// data that you need.
    Normal VolumesRetained,
    /// No operator is running, so no member is repaired and no edit is applied. etcd keeps serving.
    ///
    /// Start the operator. Find its Pod with `kubectl get pods -A -l app.kubernetes.io/name=etcd-operator`, and read its log.
    Warning OperatorNotRunning,
    /// No operator has read the current spec, so the status is stale.
    ///
    /// Check that an operator runs and watches this namespace. If it refuses the object, `kubectl etcd events <cluster>` says
    /// why.
    Warning SpecNotObserved,
    /// The operator reports a reason that this plugin does not know.
    ///
    /// Follow the message, and install the plugin of the operator's release.
    Warning UnknownToPlugin,

    // Steps, as Events.

    /// The first member was created.
    Normal SeedCreated,
    /// The first member serves, and the cluster ID is recorded.
    Normal ClusterFormed,
    /// An EtcdMember was created.
    Normal MemberCreated,
    /// etcd accepted a new member as a learner.
    Normal LearnerAdded,
    /// A learner became a voter.
    Normal MemberPromoted,
    /// The peer URLs of a member were changed in etcd, because peer TLS is being turned on or off.
    Normal PeerUrlsChanged,
    /// A member was removed from etcd.
    Normal MemberRemoved,
    /// A member of a former EtcdCluster with this name was adopted.
    Normal MemberAdopted,
    /// A paused member is being resumed.
    Normal MemberWoken [Planned],
    /// The adopted members have no quorum yet.
    ///
    /// If that lasts, take the steps in the message.
    Normal Adopting,
    /// A member's Pod was created.
    Normal PodCreated,
    /// A member's Pod was deleted.
    Normal PodDeleted,
    /// A member's PVC was created.
    Normal VolumeCreated,
    /// Leadership was transferred to another member.
    Normal LeaderMoved,
    /// etcd did not confirm a leadership transfer. Each attempt can cost an election, so the operator retries after a delay
    /// that grows to two minutes.
    ///
    /// If that lasts, look for rejected peer connections in the followers' logs.
    Warning LeaderTransferFailed,
    /// The cluster is scaling down to replicas.
    Normal ScalingDown,
    /// An object of the cluster had been edited, and the operator repaired it.
    Normal DriftRepaired,
    /// The EtcdCluster is gone. Its members are deleted without changing etcd's membership.
    Normal ClusterGone,
}

impl Reason {
    /// The first sentence of its help, as plain text.
    #[must_use]
    pub fn summary(self) -> String {
        let meaning = plain(self.help().split("\n\n").next().unwrap_or_default());
        meaning.split(". ").next().unwrap_or_default().trim_end_matches('.').to_owned()
    }

    /// What a user can do, as plain text with the placeholders. None if its help names no action.
    #[must_use]
    pub fn remedy(self) -> Option<String> {
        Some(plain(self.help().split_once("\n\n")?.1).trim_end_matches('.').to_owned())
    }
}

/// One line, without Markdown's links, and with backticks only around commands.
fn plain(markdown: &str) -> String {
    let words = Vec::from_iter(markdown.split_whitespace()).join(" ");
    let span = |(n, part): (usize, &str)| {
        if n % 2 == 1 && part.contains(' ') { format!("`{part}`") } else { part.to_owned() }
    };
    let words: String = words.split('`').enumerate().map(span).collect();
    let (mut text, mut rest) = (String::new(), words.as_str());
    while let Some((before, (label, target))) =
        rest.split_once('[').and_then(|(before, link)| Some((before, link.split_once("](")?)))
    {
        text = text + before + label;
        rest = target.split_once(')').map_or("", |(_, rest)| rest);
    }
    text + rest
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A text that is not one of the [`Reason`]s.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a reason that this build knows")]
pub struct UnknownReason(String);

impl FromStr for Reason {
    type Err = UnknownReason;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.iter().copied().find(|r| r.as_str() == text).ok_or_else(|| UnknownReason(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_reason_is_one_camel_case_word_that_reads_back() {
        let mut seen = BTreeSet::new();
        for &reason in Reason::ALL {
            let text = reason.as_str();
            assert!(text.starts_with(|c: char| c.is_ascii_uppercase()), "{text}");
            assert!(text.bytes().all(|b| b.is_ascii_alphanumeric()), "{text}");
            assert!(text.len() <= 128, "{text}: Events take 128 characters");
            assert!(seen.insert(text), "{text} is there twice");
            assert_eq!(text.parse(), Ok(reason));
            assert_eq!(reason.to_string(), text);
        }
        assert!("Sunshine".parse::<Reason>().is_err());
    }

    #[test]
    fn every_warning_tells_a_person_more_than_its_name() {
        for &reason in Reason::ALL.iter().filter(|r| r.is_warning()) {
            assert!(reason.help().matches(['.', ';', ',']).count() >= 2, "{reason}: {}", reason.help());
        }
    }

    #[test]
    fn only_a_halt_says_whether_pods_are_replaced_and_no_fault_is_a_symptom() {
        for &reason in Reason::ALL {
            assert!(!reason.is(Class::ReplacesPods) || reason.is(Class::Halt), "{reason}");
            assert!(!(reason.is(Class::Fault) && reason.is(Class::Symptom)), "{reason}");
        }
    }

    #[test]
    fn help_is_shown_without_markdown() {
        assert_eq!(
            plain("Gone. [Restore a\n backup](backup.md), or run `x y` on `z`"),
            "Gone. Restore a backup, or run `x y` on z"
        );
        assert_eq!(Reason::PodOutOfMemory.summary(), "etcd was OOM-killed");
        assert!(Reason::PodOutOfMemory.remedy().unwrap().starts_with("Raise"));
    }

    #[test]
    fn the_reasons_of_the_go_operator_are_all_there() {
        for text in "QuorumHealthy QuorumAvailable ClusterDiscovered Paused QuorumLost ClusterUnreachable \
                     BootstrapFailed DeadlineExceeded CertManagerNotInstalled AuthRequiredNotConfigured \
                     InitialSnapshot SpecChanged WaitingForSeed RetryAfterDeadline Reconciled MembersUnhealthy"
            .split_whitespace()
        {
            assert!(text.parse::<Reason>().is_ok(), "{text}");
        }
    }
}
