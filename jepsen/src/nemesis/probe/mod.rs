//! Questions that have one right answer, each in a moment that is made for it: what must not happen takes no luck to be seen then.
//!
//! The keys lie between those of the workloads, and nobody else uses them.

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
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use self::disks::Swapped;
use super::act::{ACTOR, other_voters};
use super::{Broken, Mend, Nemesis, Outcome};
use crate::cluster::{Cluster, DATA_GROUPS};

/// What is told of an answer that is wrong.
pub const WRONG: &str = "wrong";

/// How long a question may take, with all that leads to it.
const TAKES: Duration = Duration::from_secs(60);
/// How long a move may take to come to a step, or to its end.
const COMES: Duration = Duration::from_secs(15);
/// How long one request may take.
const SOON: Duration = Duration::from_secs(3);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);
/// What keys begin with that are nobody else's, in three groups at first.
const BANDS: [&str; 3] = ["c~", "k~", "p~"];

/// The questions: what each is, and its name.
macro_rules! probes {
    ($($(#[doc = $doc:literal])+ $probe:ident: $name:literal;)+) => {
        /// Something that has one right answer.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Probe {
            $($(#[doc = $doc])+ $probe,)+
        }

        impl Probe {
            /// All of them.
            pub const ALL: &[Probe] = &[$(Probe::$probe),+];

            /// Its name.
            pub fn name(self) -> &'static str {
                match self {
                    $(Probe::$probe => $name,)+
                }
            }
        }
    };
}

probes! {
    /// A transaction commits by an old map, and others have written what it has read to the new owner.
    ReadElsewhere: "read-elsewhere";
    /// What became of a put whose record is gone, when its range has moved since.
    Forgotten: "forgotten";
    /// A step of a move comes when the move was called off, and is over.
    LateStep: "late-step";
    /// A move is called off whose range has changed hands.
    NoWayBack: "no-way-back";
    /// A range delete, while its group owns the range in two pieces and the map has one.
    TwoPieces: "two-pieces";
    /// A put is sent again, through a node that goes by an old map.
    SentAgain: "sent-again";
    /// Old versions that are not copied lie in front of others: more of them than a portion looks at.
    DeadRows: "dead-rows";
    /// The first chunk of a copy in several streams is lost with who drives it, and those behind it arrive.
    LostChunk: "lost-chunk";
    /// Much is written into a range while it is copied, and so much of a pause is allowed that all of it would fit.
    LeftBehind: "left-behind";
    /// One move more than may be under way.
    TooMany: "too-many";
    /// A scan goes on at a snapshot that is still to come.
    Cursor: "cursor";
    /// A transaction is sent again that was committed long ago, and overwritten since.
    LateCommit: "late-commit";
    /// A transaction is sent twice at the same time, as by a client that had no answer.
    TwoAttempts: "two-attempts";
    /// A put is sent again that was answered, and overwritten since, while its name is still valid.
    LatePut: "late-put";
    /// A transaction is sent twice, and rolled back, and a lock is asked for that belongs to the first time.
    LateLock: "late-lock";
    /// The time of a lock is over, and it is kept alive when somebody is about to roll its transaction back.
    KeptAlive: "kept-alive";
    /// Another transaction comes under the name of one that was committed, and begins with a key that this one has locked.
    Reused: "reused";
    /// A transaction that holds a lock meets a fence with its next one.
    LockAtFence: "lock-at-fence";
    /// A transaction holds its locks for longer than old versions are kept.
    LongLock: "long-lock";
    /// A transaction asks for a lock when the last one of a fenced range is gone, and the range is about to be sealed.
    LockAtSeal: "lock-at-seal";
    /// A put stands still with its timestamp for longer than old versions are kept.
    UnderSafePoint: "under-safe-point";
    /// The same while its range moves away, is read there, and comes back.
    UnderOwner: "under-owner";
    /// A node takes the lead that keeps old versions for longer than they were kept before.
    LongerRetention: "longer-retention";
    /// A node comes back, cut off, that has opened a replica and has not noted the catalog that wants it.
    JustCome: "just-come";
    /// The same when it has removed one.
    JustGone: "just-gone";
    /// Keys are written that are no text, and a node that has them is started again.
    OddKeys: "odd-keys";
    /// A move, while a node belongs to the cluster that cannot take part in it.
    Unable: "unable";
    /// A node joins whose build is older than what stands in the logs.
    OldBuild: "old-build";
    /// A replica is taken from a group that has lost another one, and could not agree on anything without it.
    LastMajority: "last-majority";
    /// Timestamps, of a leader that is cut off, while the others have forgotten what they had promised it, as they were started again.
    OldLeader: "old-leader";
    /// The same of one whom answers reach late, that were given before others have replaced it.
    LateAnswers: "late-answers";
    /// The same while its clock is slow and those of the others are fast, as far as a long `raft.lease_margin_ms` allows.
    DriftingClocks: "drifting-clocks";
    /// The same when its machine was suspended meanwhile, so that its lease is young by its clock.
    Suspended: "suspended";
    /// Timestamps, of a leader that has no ceiling for them yet, and then of another one.
    Ceiling: "ceiling";
    /// A node comes back whose log has lost its end.
    CutLog: "cut-log";
    /// A node comes back that has lost its log, with its votes.
    LostLog: "lost-log";
    /// A node comes back that has forgotten a replica which votes.
    LostReplica: "lost-replica";
    /// A group gets a replica on a node that is down.
    EarlyVote: "early-vote";
    /// A move, in a cluster that may go back to builds which know of none.
    OldCluster: "old-cluster";
    /// A node comes back that keeps its promises to leaders for less time than they count on.
    ShortPromise: "short-promise";
    /// A transaction commits, and what it has read was deleted, and is forgotten.
    OldSnapshot: "old-snapshot";
    /// A range moves, and nobody may read its old versions any more.
    Collected: "collected";
    /// Keys are deleted, and nobody may read any more what they held.
    Buried: "buried";
    /// Nothing is found by a comparison, and then a write comes that is older.
    FailedCompare: "failed-compare";
    /// The same when it was a read that found nothing.
    LateWrite: "late-write";
    /// A key has more versions than a portion of a copy holds.
    CutKey: "cut-key";
    /// A read by an old map comes to the source of a move, when others have written to the target.
    OldOwner: "old-owner";
    /// A put comes by a map from before its range has moved away and back.
    OldMap: "old-map";
    /// A put, whose answer is lost, meets a range that changes hands, where nobody may wait.
    TurnedAway: "turned-away";
    /// A fence is lifted late, when another one stands.
    LateLift: "late-lift";
    /// A replica hears of the entry at which it is to be compared when others stand behind it.
    LateDigest: "late-digest";
    /// More is written into a range than its copy can take.
    Outrun: "outrun";
    /// More moves have ended than are kept.
    LongHistory: "long-history";
    /// The node is lost that a client has asked to write.
    LostAnswer: "lost-answer";
    /// The same, of a write without a name, and the node comes back.
    LostUnnamed: "lost-unnamed";
    /// A read of the latest value has to wait for a put.
    Waited: "waited";
    /// A read goes on that was proven before its leader lost the lead, and with it the answer to a put.
    UnknownPut: "unknown-put";
    /// Timestamps, of a leader that has not noticed that another one has led in between.
    LedAgain: "led-again";
    /// A scan stands still while what it is to see is collected, and its range moves away.
    SlowScan: "slow-scan";
    /// The same while its range stays.
    Outlived: "outlived";
    /// A put comes to its group when the time of its name is over.
    TooLate: "too-late";
    /// A read goes on while a replica takes in, all at once, that its range has moved away.
    Emptied: "emptied";
    /// The rest of a copy is asked of a replica that knows the seal of an older course.
    OldSeal: "old-seal";
    /// The first portion of a copy has more old versions in front of it than it may look at.
    LongLook: "long-look";
    /// A node takes the lead that has not heard that a replica was removed.
    OldMembers: "old-members";
    /// A leader that was replaced unnoticed hears that a replica is to go which it has never known.
    Deposed: "deposed";
    /// A node ends that has just cut back its log.
    Truncated: "truncated";
    /// A node ends whose log was written when more was committed than it holds.
    CommittedAhead: "committed-ahead";
    /// A node ends that has just voted, while its log had much to write.
    VotedAhead: "voted-ahead";
    /// A node comes back whose last batch would do something else if it were applied again.
    Replayed: "replayed";
    /// A deleted key falls below a safe point that is not flushed.
    SweptUnflushed: "swept-unflushed";
    /// A deleted key may be removed, and then its range begins to move.
    SweptPinned: "swept-pinned";
    /// What a replica has anyway is put in the place of a snapshot that has come.
    OtherSnapshot: "other-snapshot";
    /// The same with what it had a while ago.
    OlderSnapshot: "older-snapshot";
    /// A node calls the others that has lost all that it stored.
    Wiped: "wiped";
    /// A node makes the mistake [`InjectedBug::NoVersion`].
    NoVersion: "no-version";
    /// A node makes the mistake [`InjectedBug::EarlierAttempt`].
    EarlierAttempt: "earlier-attempt";
    /// A node makes the mistake [`InjectedBug::MapCut`].
    MapCut: "map-cut";
    /// A node makes the mistake [`InjectedBug::ChangeCut`].
    ChangeCut: "change-cut";
    /// A node makes the mistake [`InjectedBug::GrantAgain`].
    GrantAgain: "grant-again";
    /// A node makes the mistake [`InjectedBug::PurgeUnflushed`].
    PurgeUnflushed: "purge-unflushed";
    /// A node makes the mistake [`InjectedBug::ShardInUse`].
    ShardInUse: "shard-in-use";
    /// A node makes the mistake [`InjectedBug::ActivateEarly`].
    ActivateEarly: "activate-early";
    /// A node makes the mistake [`InjectedBug::ReleaseEarly`].
    ReleaseEarly: "release-early";
    /// A node makes the mistake [`InjectedBug::OldEpoch`].
    OldEpoch: "old-epoch";
    /// A node makes the mistake [`InjectedBug::LateChunk`].
    LateChunk: "late-chunk";
}

impl Probe {
    /// The question of this name.
    pub fn by_name(name: &str) -> Option<Probe> {
        Probe::ALL.iter().copied().find(|probe| probe.name() == name)
    }

    /// Whether a library lies in front of the nodes' C library for it.
    pub fn needs_preload(self) -> bool {
        matches!(self, Probe::DriftingClocks | Probe::Suspended)
    }
}

/// Those that are asked if none is named: they are quick, and in nobody's way.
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

/// What was wrong with an answer, if anything was. An error: it did not come to the question.
type Told = Result<Option<String>>;

/// An answer on the way to the question that is wrong itself: a finding, where any other error is none.
#[derive(Debug)]
struct WrongOnTheWay(String);

impl fmt::Display for WrongOnTheWay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What is noted of a question.
fn noted(told: Told) -> (Outcome, Value) {
    match told {
        Ok(None) => (Outcome::Installed, json!({})),
        Ok(Some(wrong)) => (Outcome::Installed, json!({WRONG: wrong})),
        Err(why) if why.is::<WrongOnTheWay>() => (Outcome::Installed, json!({WRONG: format!("{why:#}")})),
        Err(why) => (Outcome::Unclear, json!({"why": format!("{why:#}")})),
    }
}

/// The group with data that comes `steps` behind the one that a map names for a key.
fn behind(owner: GroupId, steps: u64) -> Result<GroupId> {
    match owner.0.checked_sub(2).filter(|place| *place < DATA_GROUPS) {
        Some(place) => Ok(GroupId(2 + (place + steps) % DATA_GROUPS)),
        None => bail!(WrongOnTheWay(format!("a map of routes names group {owner}, to which no key was ever given"))),
    }
}

/// A range that nobody else uses, and what is to be done with it.
struct Ground {
    /// Who serves it.
    source: GroupId,
    /// A key below it, in the same route: it stays.
    stays: String,
    /// A key in it.
    moves: String,
    /// The move of it.
    asked: MoveRequest,
}

impl Ground {
    fn range(&self) -> Result<Interval> {
        let MoveWhat::Range(range) = &self.asked.what else { bail!("a range was asked for") };
        Ok(range.clone())
    }
}

/// One figure of a replica, among those of its node.
fn figure(figures: &str, name: &str, group: GroupId) -> Result<u64> {
    let begin = format!("{name}{{group=\"{group}\"}} ");
    let found = figures.lines().find_map(|line| line.strip_prefix(&begin));
    Ok(found.with_context(|| format!("there is no figure {begin}"))?.parse()?)
}

/// Whoever comes to a point on some nodes waits there until this is dropped.
struct Held<'a> {
    nemesis: &'a Nemesis,
    point: CrashPoint,
    /// With how much each had said before.
    nodes: Vec<(u64, u64)>,
}

impl<'a> Held<'a> {
    fn at(nemesis: &'a Nemesis, point: &str, nodes: &[u64]) -> Result<Self> {
        let point: CrashPoint = point.parse().map_err(|why| anyhow!("{why}"))?;
        let nodes = nodes.iter().map(|node| (*node, nemesis.cluster.has_said(*node))).collect();
        let held = Self { nemesis, point, nodes };
        held.nodes.iter().try_for_each(|(node, _)| nemesis.cluster.hold_at(*node, &[point]))?;
        Ok(held)
    }

    /// Waits until somebody stands there.
    async fn comes(&self) -> Result<()> {
        self.nemesis.one_says(&self.nodes, &format!("{HOLD_MESSAGE}{}\n", self.point)).await
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        for (node, _) in &self.nodes {
            // A file that cannot be written is found out by the next who needs it, and when all is healed.
            let _ = self.nemesis.cluster.let_go(*node, &[self.point]);
        }
    }
}

/// A node goes by a line of its file of points until this is dropped.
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
        // As for those who are held.
        let _ = self.cluster.arm(self.node, &[]);
    }
}

/// An answer of the client that stands in the way if it is none.
fn told<T>(answer: Result<T, Error>) -> Result<T> {
    answer.map_err(|error| anyhow!("{error}"))
}

impl Nemesis {
    /// Asks one of the questions.
    pub(super) async fn ask(&self, rng: &mut StdRng, stop: &CancellationToken) -> Result<Broken> {
        let probe = self.next_of(&self.probes).or_else(|| QUICK.choose(rng).copied());
        let probe = probe.context("there is something to ask")?;
        let asked = async {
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
                Probe::JustCome => self.with_members(self.just_come(rng)).await,
                Probe::JustGone => self.with_members(self.just_gone(rng)).await,
                Probe::OddKeys => self.odd_keys(rng).await,
                Probe::Unable => self.unable(rng).await,
                Probe::OldBuild => self.old_build(rng).await,
                Probe::OldLeader => self.old_leader().await,
                Probe::LateAnswers => self.late_answers().await,
                Probe::DriftingClocks => self.drifting_clocks().await,
                Probe::Suspended => self.suspended().await,
                Probe::Ceiling => self.ceiling().await,
                Probe::CutLog => self.cut_log(rng).await,
                Probe::LostLog => self.lost_log(rng).await,
                Probe::LostReplica => self.lost_replica(rng).await,
                Probe::EarlyVote => self.with_members(self.early_vote(rng)).await,
                Probe::OldCluster => self.old_cluster(rng).await,
                Probe::ShortPromise => self.short_promise(rng).await,
                Probe::LastMajority => self.last_majority(rng, stop).await,
                Probe::OldSnapshot => self.old_snapshot(rng).await,
                Probe::Collected => self.collected(rng, stop).await,
                Probe::Buried => self.buried(rng).await,
                Probe::FailedCompare | Probe::LateWrite => self.late_write(probe, rng).await,
                Probe::OldOwner => self.old_owner(rng, stop).await,
                Probe::OldMap => self.old_map(rng, stop).await,
                Probe::CutKey => self.cut_key(rng, stop).await,
                Probe::TurnedAway => self.turned_away(rng, stop).await,
                Probe::LateLift => self.late_lift(rng, stop).await,
                Probe::LateDigest => self.late_digest(rng).await,
                Probe::Outrun => self.outrun(rng, stop).await,
                Probe::LongHistory => self.long_history(rng, stop).await,
                Probe::LostAnswer | Probe::LostUnnamed => self.lost_answer(probe, rng).await,
                Probe::Waited => self.waited(rng).await,
                Probe::UnknownPut => self.unknown_put(rng).await,
                Probe::LedAgain => self.led_again().await,
                Probe::SlowScan | Probe::Outlived => self.slow_scan(probe, rng, stop).await,
                Probe::TooLate => self.too_late(rng).await,
                Probe::Emptied => self.emptied(rng, stop).await,
                Probe::OldSeal => self.old_seal(rng, stop).await,
                Probe::LongLook => self.long_look(rng, stop).await,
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
                Probe::ShardInUse => self.driven_wrongly(InjectedBug::ShardInUse, rng).await,
                Probe::ActivateEarly => self.driven_wrongly(InjectedBug::ActivateEarly, rng).await,
                Probe::ReleaseEarly => self.driven_wrongly(InjectedBug::ReleaseEarly, rng).await,
                Probe::OldEpoch => self.driven_wrongly(InjectedBug::OldEpoch, rng).await,
                Probe::LateChunk => self.driven_wrongly(InjectedBug::LateChunk, rng).await,
            }
        };
        let told = tokio::time::timeout(TAKES, asked).await.context("it took too long").and_then(|told| told);
        if !QUICK.contains(&probe) {
            self.cluster.net.change(|faults| faults.heal(replicas::OWNER))?;
        }
        let (outcome, mut what) = noted(told);
        what["probe"] = probe.name().into();
        Ok(Broken { outcome, what, mend: Mend::Nothing })
    }

    /// A timestamp above all that were issued before.
    async fn now(&self) -> Result<Timestamp> {
        Ok(told(self.client.batch_get(Vec::new(), None).await)?.read_ts)
    }

    async fn leads(&self, group: GroupId) -> Result<u64> {
        self.cluster.leader(&self.client, group).await.context("nobody leads")
    }

    /// A range of its own, somewhere.
    async fn ground(&self, rng: &mut StdRng) -> Result<Ground> {
        let band = BANDS.choose(rng).copied().unwrap_or("c~");
        let name = format!("{band}{:08x}", rng.random::<u32>());
        let map = told(self.client.routes().await)?;
        let range = Interval::new(format!("{name}m"), End::Key(format!("{name}n").into()))?;
        let route = route_of(&map, range.start())?;
        let source = GroupId(route.group_id);
        let asked = MoveRequest {
            expected: map.version,
            route: RouteId(route.route_id),
            what: MoveWhat::Range(range),
            target: behind(source, rng.random_range(1..DATA_GROUPS))?,
            // What it is asked for is not how long that takes.
            max_pause: Some(Duration::from_secs(1)),
            max_bytes_per_second: None,
        };
        Ok(Ground { source, stays: format!("{name}a"), moves: format!("{name}mm"), asked })
    }

    async fn begin_move(&self, asked: &MoveRequest) -> Result<JobId> {
        Ok(JobId(told(self.client.start_move(asked, ACTOR).await)?.job_id))
    }

    /// Waits until a move is over.
    async fn over(&self, id: JobId, stop: &CancellationToken) -> Result<()> {
        match self.follow(id, Instant::now() + COMES, stop, || false).await {
            true => Ok(()),
            false => bail!("job {id} is not over in time"),
        }
    }

    /// Has a node lead a group.
    async fn lead(&self, group: GroupId, node: u64) -> Result<()> {
        told(self.client.transfer_leader(group, NodeId(self.cluster.id(node))).await).map(drop)
    }

    /// Has another node lead a group, none of `not`; which. What a new leader does at once, an old one does every ten seconds.
    async fn lead_anew(&self, group: GroupId, not: &[u64]) -> Result<u64> {
        let groups = told(self.client.groups().await)?;
        let known = groups.iter().find(|known| known.group_id == group.0).context("the group is not there")?;
        let others = other_voters(known);
        let may_lead = |node: &u64| !not.contains(node) && others.contains(&self.cluster.id(*node));
        let to = self.cluster.nodes().into_iter().find(may_lead).context("nobody else votes")?;
        self.lead(group, to).await.map(|()| to)
    }

    /// One who asks a cluster, through this node of it.
    async fn of(&self, cluster: Arc<Cluster>, node: u64) -> Result<Nemesis> {
        Ok(Nemesis { client: cluster.client(Some(node), SOON).await?, cluster, ..self.clone() })
    }

    /// The same of this cluster.
    async fn through(&self, node: u64) -> Result<Nemesis> {
        self.of(Arc::clone(&self.cluster), node).await
    }

    /// Waits until one of some nodes says these words, behind what each had said before.
    async fn one_says(&self, nodes: &[(u64, u64)], words: &str) -> Result<()> {
        let until = Instant::now() + COMES;
        while !nodes.iter().any(|(node, since)| self.cluster.said_since(*node, *since).contains(words)) {
            ensure!(Instant::now() < until, "nobody has said in time: {}", words.trim_end());
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    /// The lines with these words that a node has logged behind so many bytes.
    fn lines(&self, node: u64, since: u64, words: &str) -> Vec<Value> {
        let said = self.cluster.said_since(node, since);
        said.lines().filter(|line| line.contains(words)).filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// One figure of a node's replica.
    async fn figure(&self, node: u64, name: &str, group: GroupId) -> Result<u64> {
        figure(&self.cluster.metrics(node).await?, name, group)
    }

    /// Waits until that is at least so much.
    async fn figure_reaches(&self, node: u64, name: &str, group: GroupId, least: u64) -> Result<()> {
        let until = Instant::now() + COMES;
        while self.figure(node, name, group).await? < least {
            ensure!(Instant::now() < until, "{name} of group {group} stays below {least} on node {node}");
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    /// A node, and another one.
    fn two_nodes(&self, rng: &mut StdRng) -> Result<(u64, u64)> {
        let nodes = self.cluster.nodes();
        match nodes.choose_multiple(rng, 2).copied().collect::<Vec<_>>()[..] {
            [one, other] => Ok((one, other)),
            _ => bail!("there are no two nodes"),
        }
    }
}

/// The nodes that hold the default group at first, and so may drive moves.
fn drivers(cluster: &Cluster) -> Vec<u64> {
    cluster.replicas(GroupId::DEFAULT.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_are_found_by_their_names() {
        for probe in Probe::ALL {
            assert_eq!(Probe::by_name(probe.name()), Some(*probe));
        }
        assert_eq!(Probe::by_name("why"), None);
    }

    #[test]
    fn a_map_that_names_a_group_without_data_is_a_finding() {
        assert_eq!([1, 2].map(|steps| behind(GroupId(3), steps).unwrap()), [GroupId(4), GroupId(2)]);
        for owner in [0, 1, 2 + DATA_GROUPS] {
            let (outcome, what) = noted(behind(GroupId(owner), 1).map(|_| None).context("on the way"));
            assert_eq!((outcome, what[WRONG].is_string()), (Outcome::Installed, true), "{owner}");
        }
        assert_eq!(noted(Err(anyhow!("nobody leads"))).0, Outcome::Unclear);
    }
}
