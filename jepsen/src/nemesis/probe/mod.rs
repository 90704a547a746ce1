//! Probes: scripted scenarios with one correct result. Each forces an interleaving that random faults rarely produce.
//!
//! Probes use their own keys, which sort between those of the workloads.
//!
//! A probe returns the violation that it found, which fails the run. Failing to set up a scenario is not a violation.

mod disks;
mod floors;
mod history;
mod hosting;
mod injected_bugs;
mod locks;
mod members;
mod moves;
mod reads;
mod replicas;
mod requests;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use drover_client::{End, Error, GroupId, Interval, JobId, MoveRequest, MoveWhat, NodeId, RouteId, Timestamp};
use drover_guards::{CrashPoint, HOLD_MESSAGE, InjectedBug};
use drover_testkit::moves::route_of;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use self::disks::Swapped;
use super::act::{ACTOR, other_voters};
use super::{Attempt, Nemesis, Outcome, Undo};
use crate::cluster::{Cluster, DATA_GROUPS};

/// History field for a violation found by a probe.
pub const WRONG: &str = "wrong";

/// Timeout for a whole probe, including its setup.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a move to reach a step or end.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Key prefixes reserved for probes. Each starts in a different group.
const PREFIXES: [&str; 3] = ["c~", "k~", "p~"];

/// Defines [`Probe`] from a list of documented variants and names.
macro_rules! probes {
    ($($(#[doc = $doc:literal])+ $probe:ident: $name:literal;)+) => {
        /// A scripted scenario with one correct result.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Probe {
            $($(#[doc = $doc])+ $probe,)+
        }

        impl Probe {
            /// All probes.
            pub const ALL: &[Probe] = &[$(Probe::$probe),+];

            /// Returns the command-line name.
            pub fn name(self) -> &'static str {
                match self {
                    $(Probe::$probe => $name,)+
                }
            }
        }
    };
}

probes! {
    /// A transaction routed by a stale map must not commit after its read key was written on the new owner.
    ReadElsewhere: "read-elsewhere";
    /// Settling a put whose record has expired must not report "never", before or after a move.
    Forgotten: "forgotten";
    /// A late step of an abandoned move must have no effect.
    LateStep: "late-step";
    /// A move must not be abandoned after its cutover.
    NoWayBack: "no-way-back";
    /// A range delete must cover a route that its group owns in two pieces.
    TwoPieces: "two-pieces";
    /// An acknowledged put, resent through a node with a stale map, must return its original result.
    SentAgain: "sent-again";
    /// A copy must get past more dead versions than one chunk scans.
    DeadRows: "dead-rows";
    /// A multi-stream copy must have no gap when its first chunk is lost with the driver and later ones arrive.
    LostChunk: "lost-chunk";
    /// A move must copy a large backlog before fencing, even if it would fit in the write pause.
    LeftBehind: "left-behind";
    /// A move beyond the limit on running jobs must be rejected.
    TooMany: "too-many";
    /// A scan cursor with a future snapshot must be rejected.
    Cursor: "cursor";
    /// Resending an old, overwritten transaction must not apply it again.
    LateCommit: "late-commit";
    /// Two concurrent attempts of one transaction must leave all of its writes or none.
    TwoAttempts: "two-attempts";
    /// Resending an overwritten put with a valid idempotency key must not apply it again.
    LatePut: "late-put";
    /// An earlier attempt must not get a lock after its transaction was rolled back.
    LateLock: "late-lock";
    /// An expired lock that is renewed just before a rollback must survive.
    KeptAlive: "kept-alive";
    /// A transaction that reuses a committed one's ID, with one of its keys as primary, must be rejected.
    Reused: "reused";
    /// A transaction must release its locks when it waits for a fence.
    LockAtFence: "lock-at-fence";
    /// A transaction must keep its snapshot while it holds locks beyond the retention period.
    LongLock: "long-lock";
    /// A range must not cut over with a lock acquired between the drain and the seal.
    LockAtSeal: "lock-at-seal";
    /// A stalled put must not commit below the safe point.
    UnderSafePoint: "under-safe-point";
    /// A put that stalls while its range moves away and back must not change what was read meanwhile.
    UnderOwner: "under-owner";
    /// A new leader with longer retention must not serve an expired snapshot.
    LongerRetention: "longer-retention";
    /// A node that restarts with an older catalog must keep the replica that it just opened.
    JustAdded: "just-added";
    /// A node that restarts with an older catalog must not restore the replica that it just removed.
    JustRemoved: "just-removed";
    /// Binary keys must survive a restart.
    OddKeys: "odd-keys";
    /// A move must be rejected while a node lacks the capability.
    Unable: "unable";
    /// A node whose build is older than the log contents must not join.
    OldBuild: "old-build";
    /// A group with a dead replica must not remove one that it needs for a quorum.
    LastMajority: "last-majority";
    /// An isolated leader must not issue stale timestamps after its voters restart and forget their promises.
    OldLeader: "old-leader";
    /// A deposed leader must not extend its lease with delayed responses.
    LateAnswers: "late-answers";
    /// A deposed leader with a slow clock must not issue stale timestamps. Needs a long `raft.lease_margin_ms`.
    DriftingClocks: "drifting-clocks";
    /// A deposed leader must not trust its lease after a suspend stopped its monotonic clock.
    Suspended: "suspended";
    /// A leader must not issue timestamps above its committed ceiling, which its successor could issue again.
    Ceiling: "ceiling";
    /// A node must not start with a log that lost its durable tail.
    CutLog: "cut-log";
    /// A node must not start after losing its log and votes.
    LostLog: "lost-log";
    /// A node that lost the record of a voting replica must not recreate it empty.
    LostReplica: "lost-replica";
    /// A replica added on a stopped node must not become a voter.
    EarlyVote: "early-vote";
    /// A deposed leader whose lease is longer than its voters' promise must not issue stale timestamps.
    ShortPromise: "short-promise";
    /// A transaction must not commit after its read key was deleted and the tombstone collected.
    OldSnapshot: "old-snapshot";
    /// Garbage collection must not change a range during its copy.
    Collected: "collected";
    /// Deleted keys must stay deleted after garbage collection.
    Buried: "buried";
    /// A stalled write must not commit below a comparison that found its key absent.
    FailedCompare: "failed-compare";
    /// A write timestamped in an earlier term must not commit below a read that found its key absent.
    LateWrite: "late-write";
    /// A copy must include all versions of a key that spans chunks.
    CutKey: "cut-key";
    /// A move's source must not serve a read after the target has accepted writes.
    OldOwner: "old-owner";
    /// A put routed by a map from before its range moved away and back must not apply (Composed-1).
    OldMap: "old-map";
    /// A put whose response was lost must not fail definitely when its retry cannot be parked.
    RejectedRetry: "rejected-retry";
    /// A late request to lift a fence must not lift a newer fence.
    LateLift: "late-lift";
    /// A lagging replica must compute its digest at the requested entry.
    LateDigest: "late-digest";
    /// Writers that outrun a copy must be throttled.
    Outrun: "outrun";
    /// The job history must stay bounded.
    LongHistory: "long-history";
    /// A client whose gateway dies must not report an applied write as rejected.
    LostAnswer: "lost-answer";
    /// A client whose gateway restarts must not resend a write without an idempotency key.
    LostUnnamed: "lost-unnamed";
    /// A latest read that waited for a put must report its read timestamp.
    Waited: "waited";
    /// A read on a deposed leader must not skip a committed put whose outcome that leader does not know.
    UnknownPut: "unknown-put";
    /// A re-elected leader that missed the term in between must not issue its old timestamps.
    LedAgain: "led-again";
    /// A deposed leader that reaches the oracle must not reuse a proof for a later snapshot. Needs five nodes.
    OldProof: "old-proof";
    /// A stalled scan must not miss versions that were collected before its range moved away.
    SlowScan: "slow-scan";
    /// A stalled scan must not miss versions that were collected meanwhile.
    Outlived: "outlived";
    /// A put must be rejected after its idempotency key expires.
    TooLate: "too-late";
    /// A read must not find a range owned but empty on a replica that applies a whole move in one batch.
    Emptied: "emptied";
    /// The final delta must not come from a replica that knows only an older epoch's seal.
    OldSeal: "old-seal";
    /// One chunk must not scan an unbounded number of dead versions.
    DeadVersions: "dead-versions";
    /// A new leader with a stale topology must not add a removed replica back.
    OldMembers: "old-members";
    /// A deposed leader must not confirm the removal of a voter that it never knew. Needs five nodes.
    Deposed: "deposed";
    /// Truncated log entries must not reappear after a crash.
    Truncated: "truncated";
    /// A log must reopen after a crash while the commit index was ahead of its entries.
    CommittedAhead: "committed-ahead";
    /// A vote must not become durable before the entries queued ahead of it.
    VotedAhead: "voted-ahead";
    /// A restart must not replay a batch and apply a put that was rejected.
    Replayed: "replayed";
    /// Garbage collection must not use an unflushed safe point.
    SweptUnflushed: "swept-unflushed";
    /// Garbage collection must respect a move's pin before it is flushed.
    SweptPinned: "swept-pinned";
    /// A replica must not install a store other than the announced snapshot.
    OtherSnapshot: "other-snapshot";
    /// A replica must not install a snapshot older than its state.
    OlderSnapshot: "older-snapshot";
    /// Peers must reject connections from a wiped node.
    Wiped: "wiped";
    /// Injects [`InjectedBug::NoVersion`].
    NoVersion: "no-version";
    /// Injects [`InjectedBug::EarlierAttempt`].
    EarlierAttempt: "earlier-attempt";
    /// Injects [`InjectedBug::MapCut`].
    MapCut: "map-cut";
    /// Injects [`InjectedBug::ChangeCut`].
    ChangeCut: "change-cut";
    /// Injects [`InjectedBug::GrantAgain`].
    GrantAgain: "grant-again";
    /// Injects [`InjectedBug::PurgeUnflushed`].
    PurgeUnflushed: "purge-unflushed";
    /// Injects [`InjectedBug::ShardInUse`].
    ShardInUse: "shard-in-use";
    /// Injects [`InjectedBug::ActivateEarly`].
    ActivateEarly: "activate-early";
    /// Injects [`InjectedBug::ReleaseEarly`].
    ReleaseEarly: "release-early";
    /// Injects [`InjectedBug::OldEpoch`].
    OldEpoch: "old-epoch";
    /// Injects [`InjectedBug::LateChunk`].
    LateChunk: "late-chunk";
}

impl Probe {
    /// Looks up a probe by name.
    pub fn by_name(name: &str) -> Option<Probe> {
        Probe::ALL.iter().copied().find(|probe| probe.name() == name)
    }

    /// Whether the probe needs the preload library.
    pub fn needs_preload(self) -> bool {
        matches!(self, Probe::DriftingClocks | Probe::Suspended | Probe::Ceiling | Probe::LedAgain)
    }
}

/// The default probes, which are quick and do not interfere with other nemeses.
const QUICK: [Probe; 11] = [
    Probe::ReadElsewhere,
    Probe::Forgotten,
    Probe::LateStep,
    Probe::NoWayBack,
    Probe::TwoPieces,
    Probe::SentAgain,
    Probe::Cursor,
    Probe::LateCommit,
    Probe::TwoAttempts,
    Probe::Unable,
    Probe::OldBuild,
];

/// The violation that a probe found, if any. An error means that it could not set up its scenario.
type ProbeResult = Result<Option<String>>;

/// A violation found during setup. Unlike other errors, it fails the run.
#[derive(Debug)]
struct SetupViolation(String);

impl fmt::Display for SetupViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Converts a probe's result into an outcome and a history value.
fn classify(result: ProbeResult) -> (Outcome, Value) {
    match result {
        Ok(None) => (Outcome::Installed, json!({})),
        Ok(Some(wrong)) => (Outcome::Installed, json!({WRONG: wrong})),
        Err(why) if why.is::<SetupViolation>() => (Outcome::Installed, json!({WRONG: format!("{why:#}")})),
        Err(why) => (Outcome::Unclear, json!({"why": format!("{why:#}")})),
    }
}

/// Returns the data group `steps` after `owner`, wrapping around.
fn group_after(owner: GroupId, steps: u64) -> Result<GroupId> {
    match owner.0.checked_sub(2).filter(|place| *place < DATA_GROUPS) {
        Some(place) => Ok(GroupId(2 + (place + steps) % DATA_GROUPS)),
        None => bail!(SetupViolation(format!("a route map names group {owner}, which never owned a key"))),
    }
}

/// An unused range and a request to move it.
struct Fixture {
    /// The group that owns the range.
    source: GroupId,
    /// A key before the range, in the same route, that does not move.
    stays: String,
    /// A key in the range.
    moves: String,
    /// The request that moves the range.
    move_request: MoveRequest,
}

impl Fixture {
    fn range(&self) -> Result<Interval> {
        let MoveWhat::Range(range) = &self.move_request.what else { bail!("the move names no range") };
        Ok(range.clone())
    }
}

/// Extracts a replica's metric from its node's metrics page.
fn metric(metrics: &str, name: &str, group: GroupId) -> Result<u64> {
    let begin = format!("{name}{{group=\"{group}\"}} ");
    let found = metrics.lines().find_map(|line| line.strip_prefix(&begin));
    Ok(found.with_context(|| format!("missing metric {begin}"))?.parse()?)
}

/// Pauses tasks at a point on some nodes until dropped.
struct Held<'a> {
    nemesis: &'a Nemesis,
    point: CrashPoint,
    /// The nodes and their initial log offsets.
    nodes: Vec<(u64, u64)>,
}

impl<'a> Held<'a> {
    fn at(nemesis: &'a Nemesis, point: &str, nodes: &[u64]) -> Result<Self> {
        let point: CrashPoint = point.parse().map_err(|why| anyhow!("{why}"))?;
        let nodes = nodes.iter().map(|node| (*node, nemesis.cluster.log_len(*node))).collect();
        let held = Self { nemesis, point, nodes };
        held.nodes.iter().try_for_each(|(node, _)| nemesis.cluster.hold_at(*node, &[point]))?;
        Ok(held)
    }

    /// Waits until a task reaches the point.
    async fn reached(&self) -> Result<()> {
        self.nemesis.wait_for_log(&self.nodes, &format!("{HOLD_MESSAGE}{}\n", self.point)).await
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        for (node, _) in &self.nodes {
            // A write error will surface on the next use of the file, or during healing.
            let _ = self.nemesis.cluster.resume_at(*node, &[self.point]);
        }
    }
}

/// Arms one line in a node's crash point file until dropped.
struct Armed<'a> {
    cluster: &'a Cluster,
    node: u64,
}

impl<'a> Armed<'a> {
    fn by(cluster: &'a Cluster, node: u64, line: String) -> Result<Self> {
        cluster.arm(node, &[line]).map(|()| Self { cluster, node })
    }
}

impl Drop for Armed<'_> {
    fn drop(&mut self) {
        // A write error will surface later, as for `Held`.
        let _ = self.cluster.arm(self.node, &[]);
    }
}

/// Converts the error of a client call that the probe needs to succeed.
fn required<T>(answer: Result<T, Error>) -> Result<T> {
    answer.map_err(|error| anyhow!("{error}"))
}

impl Nemesis {
    /// Runs one probe.
    pub(super) async fn run_probe(&self, rng: &mut StdRng, stop: &CancellationToken) -> Result<Attempt> {
        let probe = self.next_of(&self.probes).or_else(|| QUICK.choose(rng).copied());
        let probe = probe.context("no probe to run")?;
        let running = async {
            match probe {
                Probe::ReadElsewhere => self.read_elsewhere(rng, stop).await,
                Probe::Forgotten => self.forgotten(rng, stop).await,
                Probe::LateStep => self.late_step(rng, stop).await,
                Probe::NoWayBack => self.no_way_back(rng, stop).await,
                Probe::TwoPieces => self.two_pieces(rng, stop).await,
                Probe::SentAgain => self.sent_again(rng, stop).await,
                Probe::DeadRows => self.dead_rows(rng, stop).await,
                Probe::LostChunk => self.lost_chunk(rng, stop).await,
                Probe::LeftBehind => self.left_behind(rng, stop).await,
                Probe::TooMany => self.too_many(rng, stop).await,
                Probe::Cursor => self.cursor(rng).await,
                Probe::LateCommit => self.late_commit(rng).await,
                Probe::TwoAttempts => self.two_attempts(rng).await,
                Probe::LatePut => self.late_put(rng).await,
                Probe::LateLock => self.late_lock(rng).await,
                Probe::KeptAlive => self.kept_alive(rng).await,
                Probe::Reused => self.reused(rng).await,
                Probe::LockAtFence => self.lock_at_fence(rng, stop).await,
                Probe::LongLock => self.long_lock(rng).await,
                Probe::LockAtSeal => self.lock_at_seal(rng, stop).await,
                Probe::UnderSafePoint => self.under_safe_point(rng, stop).await,
                Probe::UnderOwner => self.under_owner(rng, stop).await,
                Probe::LongerRetention => self.longer_retention(rng, stop).await,
                Probe::JustAdded => self.with_members(self.just_added(rng)).await,
                Probe::JustRemoved => self.with_members(self.just_removed(rng)).await,
                Probe::OddKeys => self.odd_keys(rng).await,
                Probe::Unable => self.unable(rng).await,
                Probe::OldBuild => self.old_build(rng).await,
                Probe::OldLeader => self.old_leader().await,
                Probe::LateAnswers => self.late_answers().await,
                Probe::DriftingClocks => self.drifting_clocks().await,
                Probe::Suspended => self.suspended().await,
                Probe::Ceiling => self.ceiling().await,
                Probe::CutLog => self.cut_log().await,
                Probe::LostLog => self.lost_log().await,
                Probe::LostReplica => self.lost_replica().await,
                Probe::EarlyVote => self.with_members(self.early_vote(rng)).await,
                Probe::ShortPromise => self.short_promise().await,
                Probe::LastMajority => self.last_majority(rng, stop).await,
                Probe::OldSnapshot => self.old_snapshot(rng).await,
                Probe::Collected => self.collected(rng, stop).await,
                Probe::Buried => self.buried(rng).await,
                Probe::FailedCompare | Probe::LateWrite => self.late_write(probe, rng).await,
                Probe::OldOwner => self.old_owner(rng, stop).await,
                Probe::OldMap => self.old_map(rng, stop).await,
                Probe::CutKey => self.cut_key(rng, stop).await,
                Probe::RejectedRetry => self.rejected_retry(rng, stop).await,
                Probe::LateLift => self.late_lift(rng, stop).await,
                Probe::LateDigest => self.late_digest(rng).await,
                Probe::Outrun => self.outrun(rng, stop).await,
                Probe::LongHistory => self.long_history(rng, stop).await,
                Probe::LostAnswer | Probe::LostUnnamed => self.lost_answer(probe, rng).await,
                Probe::Waited => self.waited(rng).await,
                Probe::UnknownPut => self.unknown_put(rng).await,
                Probe::OldProof => self.old_proof(rng).await,
                Probe::LedAgain => self.led_again().await,
                Probe::SlowScan | Probe::Outlived => self.slow_scan(probe, rng, stop).await,
                Probe::TooLate => self.too_late(rng).await,
                Probe::Emptied => self.emptied(rng, stop).await,
                Probe::OldSeal => self.old_seal(rng, stop).await,
                Probe::DeadVersions => self.dead_versions(rng, stop).await,
                Probe::OldMembers => self.with_members(self.old_members(rng)).await,
                Probe::Deposed => self.with_members(self.deposed(stop)).await,
                Probe::Truncated => self.truncated(rng, stop).await,
                Probe::CommittedAhead => self.committed_ahead(rng).await,
                Probe::VotedAhead => self.voted_ahead(rng).await,
                Probe::Replayed => self.replayed(rng, stop).await,
                Probe::SweptUnflushed => self.swept_unflushed(rng, stop).await,
                Probe::SweptPinned => self.swept_pinned(rng, stop).await,
                Probe::OtherSnapshot => self.swapped(Swapped::Same).await,
                Probe::OlderSnapshot => self.swapped(Swapped::Older).await,
                Probe::Wiped => self.wiped().await,
                Probe::NoVersion => self.no_version(rng).await,
                Probe::EarlierAttempt => self.earlier_attempt(rng).await,
                Probe::MapCut => self.routes_cut(InjectedBug::MapCut, rng).await,
                Probe::ChangeCut => self.routes_cut(InjectedBug::ChangeCut, rng).await,
                Probe::GrantAgain => self.grant_again(rng, stop).await,
                Probe::PurgeUnflushed => self.purge_unflushed(rng).await,
                Probe::ShardInUse => self.buggy_driver(InjectedBug::ShardInUse, rng).await,
                Probe::ActivateEarly => self.buggy_driver(InjectedBug::ActivateEarly, rng).await,
                Probe::ReleaseEarly => self.buggy_driver(InjectedBug::ReleaseEarly, rng).await,
                Probe::OldEpoch => self.buggy_driver(InjectedBug::OldEpoch, rng).await,
                Probe::LateChunk => self.buggy_driver(InjectedBug::LateChunk, rng).await,
            }
        };
        let result =
            tokio::time::timeout(PROBE_TIMEOUT, running).await.context("the probe timed out").and_then(|result| result);
        if !QUICK.contains(&probe) {
            self.cluster.net.change(|faults| faults.heal(replicas::OWNER))?;
        }
        let (outcome, mut what) = classify(result);
        what["probe"] = probe.name().into();
        Ok(Attempt { outcome, what, undo: Undo::Nothing })
    }

    /// A timestamp above all that were issued before.
    async fn now(&self) -> Result<Timestamp> {
        Ok(required(self.client.batch_get(Vec::new(), None).await)?.read_ts)
    }

    async fn leader_of(&self, group: GroupId) -> Result<u64> {
        self.cluster.leader(&self.client, group).await.context("no leader is known")
    }

    /// Picks a random unused range.
    async fn fixture(&self, rng: &mut StdRng) -> Result<Fixture> {
        let prefix = PREFIXES.choose(rng).copied().unwrap_or("c~");
        let name = format!("{prefix}{:08x}", rng.random::<u32>());
        let map = required(self.client.routes().await)?;
        let range = Interval::new(format!("{name}m"), End::Key(format!("{name}n").into()))?;
        let route = route_of(&map, range.start())?;
        let source = GroupId(route.group_id);
        let move_request = MoveRequest {
            expected: map.version,
            route: RouteId(route.route_id),
            what: MoveWhat::Range(range),
            target: group_after(source, rng.random_range(1..DATA_GROUPS))?,
            // Probes do not test the length of the pause.
            max_pause: Some(Duration::from_secs(1)),
            max_bytes_per_second: None,
        };
        Ok(Fixture { source, stays: format!("{name}a"), moves: format!("{name}mm"), move_request })
    }

    async fn begin_move(&self, move_request: &MoveRequest) -> Result<JobId> {
        Ok(JobId(required(self.client.start_move(move_request, ACTOR).await)?.job_id))
    }

    /// Waits for a move to end.
    async fn wait_for_job(&self, id: JobId, stop: &CancellationToken) -> Result<()> {
        match self.follow(id, Instant::now() + WAIT_TIMEOUT, stop, || false).await {
            true => Ok(()),
            false => bail!("job {id} did not end in time"),
        }
    }

    /// Transfers a group's leadership to a node.
    async fn lead(&self, group: GroupId, node: u64) -> Result<()> {
        required(self.client.transfer_leader(group, NodeId(self.cluster.id(node))).await).map(drop)
    }

    /// Transfers leadership to another voter outside `not`, and returns it. A new leader immediately runs the
    /// maintenance that otherwise runs every ten seconds.
    async fn change_leader(&self, group: GroupId, not: &[u64]) -> Result<u64> {
        let groups = required(self.client.groups().await)?;
        let known = groups.iter().find(|known| known.group_id == group.0).context("group not found")?;
        let others = other_voters(known);
        let may_lead = |node: &u64| !not.contains(node) && others.contains(&self.cluster.id(*node));
        let to = self.cluster.nodes().into_iter().find(may_lead).context("no other voter")?;
        self.lead(group, to).await.map(|()| to)
    }

    /// Returns a nemesis for `cluster` whose client is pinned to `node`.
    async fn of(&self, cluster: Arc<Cluster>, node: u64) -> Result<Nemesis> {
        Ok(Nemesis { client: cluster.client(Some(node), REQUEST_TIMEOUT).await?, cluster, ..self.clone() })
    }

    /// Returns a nemesis for this cluster whose client is pinned to `node`.
    async fn through(&self, node: u64) -> Result<Nemesis> {
        self.of(Arc::clone(&self.cluster), node).await
    }

    /// Waits until one of the nodes logs `words` after its given offset.
    async fn wait_for_log(&self, nodes: &[(u64, u64)], words: &str) -> Result<()> {
        let until = Instant::now() + WAIT_TIMEOUT;
        while !nodes.iter().any(|(node, since)| self.cluster.log_since(*node, *since).contains(words)) {
            ensure!(Instant::now() < until, "timed out waiting for the log line: {}", words.trim_end());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns a node's JSON log lines after offset `since` that contain `words`.
    fn lines(&self, node: u64, since: u64, words: &str) -> Vec<Value> {
        let logged = self.cluster.log_since(node, since);
        logged.lines().filter(|line| line.contains(words)).filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Fetches one metric of a replica.
    async fn metric(&self, node: u64, name: &str, group: GroupId) -> Result<u64> {
        metric(&self.cluster.metrics(node).await?, name, group)
    }

    /// Waits until a replica's metric reaches `least`.
    async fn wait_for_metric(&self, node: u64, name: &str, group: GroupId, least: u64) -> Result<()> {
        let until = Instant::now() + WAIT_TIMEOUT;
        while self.metric(node, name, group).await? < least {
            ensure!(Instant::now() < until, "{name} of group {group} stays below {least} on node {node}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Picks two distinct nodes.
    fn two_nodes(&self, rng: &mut StdRng) -> Result<(u64, u64)> {
        let nodes = self.cluster.nodes();
        match nodes.sample(rng, 2).copied().collect::<Vec<_>>()[..] {
            [one, other] => Ok((one, other)),
            _ => bail!("needs two nodes"),
        }
    }
}

/// Returns the default group's initial nodes, which can drive moves.
fn drivers(cluster: &Cluster) -> Vec<u64> {
    cluster.replicas(GroupId::DEFAULT.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_names_round_trip() {
        for probe in Probe::ALL {
            assert_eq!(Probe::by_name(probe.name()), Some(*probe));
        }
        assert_eq!(Probe::by_name("why"), None);
    }

    #[test]
    fn a_map_that_names_a_group_without_data_is_a_finding() {
        assert_eq!([1, 2].map(|steps| group_after(GroupId(3), steps).unwrap()), [GroupId(4), GroupId(2)]);
        for owner in [0, 1, 2 + DATA_GROUPS] {
            let (outcome, what) = classify(group_after(GroupId(owner), 1).map(|_| None).context("on the way"));
            assert_eq!((outcome, what[WRONG].is_string()), (Outcome::Installed, true), "{owner}");
        }
        assert_eq!(classify(Err(anyhow!("no leader is known"))).0, Outcome::Unclear);
    }
}
