//! The list of probes: the rule that each one checks, its name, and the scenario that runs it.

use drover_guards::InjectedBug;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::ProbeResult;
use super::disks::Swapped;
use crate::named::named;
use crate::nemesis::Nemesis;

/// Defines [`Probe`] and [`Probe::run`]. The first line names the arguments that the scenarios may use.
macro_rules! probes {
    (
        |$nemesis:ident, $rng:ident, $stop:ident|
        $($(#[doc = $doc:literal])+ $probe:ident: $name:literal => $run:expr;)+
    ) => {
        named! {
            /// A scripted scenario with one correct result.
            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            pub enum Probe { $($(#[doc = $doc])+ $probe: $name;)+ }
        }

        impl Probe {
            pub(super) async fn run(
                self,
                $nemesis: &Nemesis,
                $rng: &mut StdRng,
                $stop: &CancellationToken,
            ) -> ProbeResult {
                match self {
                    $(Probe::$probe => $run.await,)+
                }
            }
        }
    };
}

probes! {
    |nemesis, rng, stop|
    /// A transaction routed by a stale map must not commit after its read key was written on the new owner.
    ReadElsewhere: "read-elsewhere" => nemesis.read_elsewhere(rng, stop);
    /// Settling a put whose record has expired must not report "never", before or after a move.
    Forgotten: "forgotten" => nemesis.forgotten(rng, stop);
    /// A late step of an abandoned move must have no effect.
    LateStep: "late-step" => nemesis.late_step(rng, stop);
    /// A move must not be abandoned after its cutover.
    NoWayBack: "no-way-back" => nemesis.no_way_back(rng, stop);
    /// A range delete must cover a route that its group owns in two pieces.
    TwoPieces: "two-pieces" => nemesis.two_pieces(rng, stop);
    /// An acknowledged put, resent through a node with a stale map, must return its original result.
    SentAgain: "sent-again" => nemesis.sent_again(rng, stop);
    /// A copy must get past more dead versions than one chunk scans.
    DeadRows: "dead-rows" => nemesis.dead_rows(rng, stop);
    /// A multi-stream copy must have no gap when its first chunk is lost with the driver and later ones arrive.
    LostChunk: "lost-chunk" => nemesis.lost_chunk(rng, stop);
    /// A move must copy a large backlog before fencing, even if it would fit in the write pause.
    LeftBehind: "left-behind" => nemesis.left_behind(rng, stop);
    /// A move beyond the limit on running jobs must be rejected.
    TooMany: "too-many" => nemesis.too_many(rng, stop);
    /// A scan cursor with a future snapshot must be rejected.
    Cursor: "cursor" => nemesis.cursor(rng);
    /// Resending an old, overwritten transaction must not apply it again.
    LateCommit: "late-commit" => nemesis.late_commit(rng);
    /// Two concurrent attempts of one transaction must leave all of its writes or none.
    TwoAttempts: "two-attempts" => nemesis.two_attempts(rng);
    /// Resending an overwritten put with a valid idempotency key must not apply it again.
    LatePut: "late-put" => nemesis.late_put(rng);
    /// An earlier attempt must not get a lock after its transaction was rolled back.
    LateLock: "late-lock" => nemesis.late_lock(rng);
    /// An expired lock that is renewed just before a rollback must survive.
    KeptAlive: "kept-alive" => nemesis.kept_alive(rng);
    /// A transaction that reuses a committed one's ID, with one of its keys as primary, must be rejected.
    Reused: "reused" => nemesis.reused(rng);
    /// A transaction must release its locks when it waits for a fence.
    LockAtFence: "lock-at-fence" => nemesis.lock_at_fence(rng, stop);
    /// A transaction must keep its snapshot while it holds locks beyond the retention period.
    LongLock: "long-lock" => nemesis.long_lock(rng);
    /// A range must not cut over with a lock acquired between the drain and the seal.
    LockAtSeal: "lock-at-seal" => nemesis.lock_at_seal(rng, stop);
    /// A stalled put must not commit below the safe point.
    UnderSafePoint: "under-safe-point" => nemesis.under_safe_point(rng, stop);
    /// A put that stalls while its range moves away and back must not change what was read meanwhile.
    UnderOwner: "under-owner" => nemesis.under_owner(rng, stop);
    /// A new leader with longer retention must not serve an expired snapshot.
    LongerRetention: "longer-retention" => nemesis.longer_retention(rng, stop);
    /// A node that restarts with an older catalog must keep the replica that it just opened.
    JustAdded: "just-added" => nemesis.with_members(nemesis.just_added(rng));
    /// A node that restarts with an older catalog must not restore the replica that it just removed.
    JustRemoved: "just-removed" => nemesis.with_members(nemesis.just_removed(rng));
    /// Binary keys must survive a restart.
    OddKeys: "odd-keys" => nemesis.odd_keys(rng);
    /// A move must be rejected while a node lacks the capability.
    Unable: "unable" => nemesis.unable(rng);
    /// A node whose build is older than the log contents must not join.
    OldBuild: "old-build" => nemesis.old_build(rng);
    /// A group with a dead replica must not remove one that it needs for a quorum.
    LastMajority: "last-majority" => nemesis.last_majority(rng, stop);
    /// An isolated leader must not issue stale timestamps after its voters restart and forget their promises.
    OldLeader: "old-leader" => nemesis.old_leader();
    /// A deposed leader must not extend its lease with delayed responses.
    LateAnswers: "late-answers" => nemesis.late_answers();
    /// A deposed leader with a slow clock must not issue stale timestamps. Needs a long `raft.lease_margin_ms`.
    DriftingClocks: "drifting-clocks" => nemesis.drifting_clocks();
    /// A deposed leader must not trust its lease after a suspend stopped its monotonic clock.
    Suspended: "suspended" => nemesis.suspended();
    /// A leader must not issue timestamps above its committed ceiling, which its successor could issue again.
    Ceiling: "ceiling" => nemesis.ceiling();
    /// A node must not start with a log that lost its durable tail.
    CutLog: "cut-log" => nemesis.cut_log();
    /// A node must not start after losing its log and votes.
    LostLog: "lost-log" => nemesis.lost_log();
    /// A node that lost the record of a voting replica must not recreate it empty.
    LostReplica: "lost-replica" => nemesis.lost_replica();
    /// A replica added on a stopped node must not become a voter.
    EarlyVote: "early-vote" => nemesis.with_members(nemesis.early_vote(rng));
    /// A deposed leader whose lease is longer than its voters' promise must not issue stale timestamps.
    ShortPromise: "short-promise" => nemesis.short_promise();
    /// A transaction must not commit after its read key was deleted and the tombstone collected.
    OldSnapshot: "old-snapshot" => nemesis.old_snapshot(rng);
    /// Garbage collection must not change a range during its copy.
    Collected: "collected" => nemesis.collected(rng, stop);
    /// Deleted keys must stay deleted after garbage collection.
    Buried: "buried" => nemesis.buried(rng);
    /// A stalled write must not commit below a comparison that found its key absent.
    FailedCompare: "failed-compare" => nemesis.late_write(Probe::FailedCompare, rng);
    /// A write timestamped in an earlier term must not commit below a read that found its key absent.
    LateWrite: "late-write" => nemesis.late_write(Probe::LateWrite, rng);
    /// A copy must include all versions of a key that spans chunks.
    CutKey: "cut-key" => nemesis.cut_key(rng, stop);
    /// A move's source must not serve a read after the target has accepted writes.
    OldOwner: "old-owner" => nemesis.old_owner(rng, stop);
    /// A put routed by a map from before its range moved away and back must not apply (Composed-1).
    OldMap: "old-map" => nemesis.old_map(rng, stop);
    /// A put whose response was lost must not fail definitely when its retry cannot be parked.
    RejectedRetry: "rejected-retry" => nemesis.rejected_retry(rng, stop);
    /// A late request to lift a fence must not lift a newer fence.
    LateLift: "late-lift" => nemesis.late_lift(rng, stop);
    /// A lagging replica must compute its digest at the requested entry.
    LateDigest: "late-digest" => nemesis.late_digest(rng);
    /// Writers that outrun a copy must be throttled.
    Outrun: "outrun" => nemesis.outrun(rng, stop);
    /// The job history must stay bounded.
    LongHistory: "long-history" => nemesis.long_history(rng, stop);
    /// A client whose gateway dies must not report an applied write as rejected.
    LostAnswer: "lost-answer" => nemesis.lost_answer(Probe::LostAnswer, rng);
    /// A client whose gateway restarts must not resend a write without an idempotency key.
    LostUnnamed: "lost-unnamed" => nemesis.lost_answer(Probe::LostUnnamed, rng);
    /// A latest read that waited for a put must report its read timestamp.
    Waited: "waited" => nemesis.waited(rng);
    /// A read on a deposed leader must not skip a committed put whose outcome that leader does not know.
    UnknownPut: "unknown-put" => nemesis.unknown_put(rng);
    /// A re-elected leader that missed the term in between must not issue its old timestamps.
    LedAgain: "led-again" => nemesis.led_again();
    /// A deposed leader that reaches the oracle must not reuse a proof for a later snapshot. Needs five nodes.
    OldProof: "old-proof" => nemesis.old_proof(rng);
    /// A stalled scan must not miss versions that were collected before its range moved away.
    SlowScan: "slow-scan" => nemesis.slow_scan(Probe::SlowScan, rng, stop);
    /// A stalled scan must not miss versions that were collected meanwhile.
    Outlived: "outlived" => nemesis.slow_scan(Probe::Outlived, rng, stop);
    /// A put must be rejected after its idempotency key expires.
    TooLate: "too-late" => nemesis.too_late(rng);
    /// A read must not find a range owned but empty on a replica that applies a whole move in one batch.
    Emptied: "emptied" => nemesis.emptied(rng, stop);
    /// The final delta must not come from a replica that knows only an older epoch's seal.
    OldSeal: "old-seal" => nemesis.old_seal(rng, stop);
    /// One chunk must not scan an unbounded number of dead versions.
    DeadVersions: "dead-versions" => nemesis.dead_versions(rng, stop);
    /// A new leader with a stale topology must not add a removed replica back.
    OldMembers: "old-members" => nemesis.with_members(nemesis.old_members(rng));
    /// A deposed leader must not confirm the removal of a voter that it never knew. Needs five nodes.
    Deposed: "deposed" => nemesis.with_members(nemesis.deposed(stop));
    /// Truncated log entries must not reappear after a crash.
    Truncated: "truncated" => nemesis.truncated(rng, stop);
    /// A log must reopen after a crash while the commit index was ahead of its entries.
    CommittedAhead: "committed-ahead" => nemesis.committed_ahead(rng);
    /// A vote must not become durable before the entries queued ahead of it.
    VotedAhead: "voted-ahead" => nemesis.voted_ahead(rng);
    /// A restart must not replay a batch and apply a put that was rejected.
    Replayed: "replayed" => nemesis.replayed(rng, stop);
    /// Garbage collection must not use an unflushed safe point.
    SweptUnflushed: "swept-unflushed" => nemesis.swept_unflushed(rng, stop);
    /// Garbage collection must respect a move's pin before it is flushed.
    SweptPinned: "swept-pinned" => nemesis.swept_pinned(rng, stop);
    /// A replica must not install a store other than the announced snapshot.
    OtherSnapshot: "other-snapshot" => nemesis.swapped(Swapped::Same);
    /// A replica must not install a snapshot older than its state.
    OlderSnapshot: "older-snapshot" => nemesis.swapped(Swapped::Older);
    /// Peers must reject connections from a wiped node.
    Wiped: "wiped" => nemesis.wiped();
    /// Injects [`InjectedBug::NoVersion`].
    NoVersion: "no-version" => nemesis.no_version(rng);
    /// Injects [`InjectedBug::EarlierAttempt`].
    EarlierAttempt: "earlier-attempt" => nemesis.earlier_attempt(rng);
    /// Injects [`InjectedBug::MapCut`].
    MapCut: "map-cut" => nemesis.routes_cut(InjectedBug::MapCut, rng);
    /// Injects [`InjectedBug::ChangeCut`].
    ChangeCut: "change-cut" => nemesis.routes_cut(InjectedBug::ChangeCut, rng);
    /// Injects [`InjectedBug::GrantAgain`].
    GrantAgain: "grant-again" => nemesis.grant_again(rng, stop);
    /// Injects [`InjectedBug::PurgeUnflushed`].
    PurgeUnflushed: "purge-unflushed" => nemesis.purge_unflushed(rng);
    /// Injects [`InjectedBug::ShardInUse`].
    ShardInUse: "shard-in-use" => nemesis.buggy_driver(InjectedBug::ShardInUse, rng);
    /// Injects [`InjectedBug::ActivateEarly`].
    ActivateEarly: "activate-early" => nemesis.buggy_driver(InjectedBug::ActivateEarly, rng);
    /// Injects [`InjectedBug::ReleaseEarly`].
    ReleaseEarly: "release-early" => nemesis.buggy_driver(InjectedBug::ReleaseEarly, rng);
    /// Injects [`InjectedBug::OldEpoch`].
    OldEpoch: "old-epoch" => nemesis.buggy_driver(InjectedBug::OldEpoch, rng);
    /// Injects [`InjectedBug::LateChunk`].
    LateChunk: "late-chunk" => nemesis.buggy_driver(InjectedBug::LateChunk, rng);
}
