//! The cluster's health: a verdict, the problems behind it, and what fixes each.
//!
//! [`assess`] is a pure function of an [`Observation`]. It needs only the nodes' statuses, because it matters most when
//! the catalog is down. Anything that it could not check becomes a warning.

mod cluster;
mod feeds;
mod fixes;
mod forks;
mod healing;
mod links;
mod moves;
mod ports;
mod problems;
mod refusals;
mod shared_files;
mod space;
mod stop;
mod survival;
#[cfg(test)]
mod tests;
mod tokens;
mod verification;

use std::cmp::Reverse;
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use cluster::Cluster;
pub use cluster::leader_of;
use drover_wire::proto::v1::{
    BalancePolicy, GroupTopology, Hold, Keyspace, ListFeedsResponse, NodeStatus, SplitJob, SplitJobStatus,
};
pub use healing::{DownNode, GroupRepair, Healing, RepairState};
pub use links::are_linked;
use serde::Serialize;
pub use stop::{Obstacle, StopCheck, StopRequest};
pub use survival::{Departure, Survival, ZoneLoss, departure_warnings};
use utoipa::ToSchema;
pub use verification::Verification;

use crate::json::Feed;

/// What an observer has learned about a cluster. `None` means that the request failed.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// Every node, as one of them sees it.
    pub nodes: Vec<NodeStatus>,
    /// The nodes that have an error in `nodes`, but responded to the observer or through a peer.
    pub reached_directly: Vec<NodeStatus>,
    /// The running groups, which reveal those whose nodes are all down.
    pub groups: Option<Vec<GroupTopology>>,
    /// The balance policy.
    pub policy: Option<BalancePolicy>,
    /// The jobs in the failed phase.
    pub failed_jobs: Option<Vec<SplitJob>>,
    /// The latest jobs in any phase, newest first.
    pub recent_jobs: Option<Vec<SplitJobStatus>>,
    /// The keyspaces.
    pub keyspaces: Option<Vec<Keyspace>>,
    /// Set if the cluster is or was a standby.
    pub standby: Option<drover_wire::proto::v1::Standby>,
    /// Whether an operator has stopped writes.
    pub writes_stopped: bool,
    /// The garbage collection holds.
    pub holds: Option<Vec<Hold>>,
    /// The feeds.
    pub feeds: Option<ListFeedsResponse>,
    /// The observer's clock, which breaks a tie between the nodes' clocks.
    pub clock_unix_ms: u64,
}

/// How well a cluster serves, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Nothing has failed.
    Healthy,
    /// Something has failed, but every group serves.
    Degraded,
    /// At least one group cannot serve reads or writes.
    Unavailable,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Healthy => "healthy",
            Verdict::Degraded => "degraded",
            Verdict::Unavailable => "unavailable",
        })
    }
}

/// The stable name of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// No node reported the cluster's status.
    Unreachable,
    /// Too few of a group's voters run.
    NoMajority,
    /// Enough voters run, but no majority follows one leader.
    NoLeader,
    /// Too few of a group's voters have space for writes.
    NoSpace,
    /// A node does not respond.
    NodeDown,
    /// A node runs, but a peer cannot connect to it.
    LinkDown,
    /// A node's free space is below its reserve.
    DiskFull,
    /// A node's disk does not complete writes.
    DiskStalled,
    /// A node's clock disagrees with the others.
    ClockWrong,
    /// A replica has failed or lost its data.
    ReplicaStopped,
    /// A voter has not started, is far behind, or has no contact with its leader.
    ReplicaLagging,
    /// A move has failed.
    MoveFailed,
    /// An adoption makes no progress, and holds back garbage collection.
    AdoptionStalled,
    /// Cluster time is ahead of the nodes' clocks.
    TimeAhead,
    /// A port's keyspace is detached, or was not created for its protocol.
    PortRefusing,
    /// Many of a port's commands fail through no fault of their clients.
    PortFailing,
    /// Many of a port's commands are slow.
    PortSlow,
    /// A group's voters hold different data, and no majority agrees.
    ReplicasDiffer,
    /// A replica votes, but cannot read all of its store.
    ReplicaDamaged,
    /// Replicas keep failing on a node's disk.
    DiskFailing,
    /// A node may have founded this cluster only because it lost its data directory.
    FounderDisputed,
    /// A node serves no clients until the cluster version has risen.
    VersionTooOld,
    /// A group has had two histories, and a node has writes that the other history lacks.
    Forked,
    /// A node was restored from an older copy, and serves until its groups can spare it.
    NodeOutdated,
}

impl ProblemKind {
    /// The verdict of a cluster whose worst problem is this one.
    pub fn verdict(self) -> Verdict {
        match self {
            Self::Unreachable | Self::NoMajority | Self::NoLeader | Self::NoSpace => Verdict::Unavailable,
            Self::FounderDisputed | Self::VersionTooOld => Verdict::Unavailable,
            _ => Verdict::Degraded,
        }
    }
}

/// One fault and its remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Problem {
    /// The kind of fault.
    pub kind: ProblemKind,
    /// What is wrong, and where.
    pub message: String,
    /// What to do. Commands are in backquotes.
    pub fix: String,
}

/// The result of [`assess`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Health {
    /// The verdict of the worst problem.
    pub verdict: Verdict,
    /// The problems, worst first.
    pub problems: Vec<Problem>,
    /// Risks that do not affect the verdict.
    pub warnings: Vec<String>,
    /// Why some clients cannot write, even if nothing has failed: an exceeded quota, an import or a closed port.
    pub refusals: Vec<String>,
    /// Lost replicas and their repair.
    pub healing: Healing,
    /// When each replica's files were last verified.
    pub verification: Vec<Verification>,
    /// What the cluster can still lose. Null if it cannot be reached.
    pub survives: Option<Survival>,
    /// The feeds and their lags. Null if they could not be read.
    pub feeds: Option<Vec<Feed>>,
}

impl Health {
    /// The health of a cluster that could not be observed.
    pub fn unreachable(why: &str) -> Self {
        let message = format!("the cluster cannot be reached: {why}");
        let fix = "name a running node in --endpoints, or start the nodes with `drover server --data DIR`; if they wait \
                   for a new cluster, run `drover init`";
        Self::new(vec![Problem { kind: ProblemKind::Unreachable, message, fix: fix.to_owned() }], Vec::new())
    }

    /// Each distinct fix with the problems that it solves, worst first.
    pub fn fixes(&self) -> Vec<(&str, Vec<&Problem>)> {
        grouped(&self.problems, |problem| problem.fix.as_str())
    }

    /// Summarizes [`Health::verification`], unless no node verifies its replicas.
    pub fn verified_line(&self) -> Option<String> {
        let times: Vec<u64> = self.verification.iter().filter_map(|one| one.verified_unix_ms).collect();
        let format = |ms: &u64| humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(*ms));
        let when = times.iter().min().map_or("so far".to_owned(), |oldest| format!("since {}", format(oldest)));
        let all = self.verification.len();
        (all > 0).then(|| format!("verified: {} of {all} replicas {when}", times.len()))
    }

    /// The lag of each feed that is not broken, longest first. `None` if there is none.
    pub fn feeds_line(&self) -> Option<String> {
        const SHOWN: usize = 10;
        let mut live = Vec::from_iter(self.feeds.iter().flatten().filter(|feed| feed.broken.is_none()));
        live.sort_by_key(|feed| Reverse(feed.lag_seconds));
        let lags = Vec::from_iter(live.iter().take(SHOWN).map(|feed| format!("{} {}", feed.title(), feed.lag())));
        let more = if live.len() > SHOWN { format!(", and {} more", live.len() - SHOWN) } else { String::new() };
        (!live.is_empty()).then(|| format!("feed lag: {}{more}", lags.join(", ")))
    }

    fn new(mut problems: Vec<Problem>, warnings: Vec<String>) -> Self {
        problems.sort_by_key(|problem| Reverse(problem.kind.verdict()));
        Self {
            verdict: problems.first().map_or(Verdict::Healthy, |worst| worst.kind.verdict()),
            problems,
            warnings,
            refusals: Vec::new(),
            healing: Healing::default(),
            verification: Vec::new(),
            survives: None,
            feeds: None,
        }
    }
}

/// Evaluates an observation.
pub fn assess(observation: &Observation) -> Health {
    let cluster = Cluster::new(observation);
    let healing = Healing::of(&cluster);
    let refusals = refusals::find(&cluster);
    let verification = verification::replicas(&cluster);
    let survives = Some(Survival::new(&cluster));
    let feeds = observation.feeds.as_ref().map(Feed::all);
    let mut warnings = problems::warnings(&cluster);
    warnings.extend(feeds::warnings(feeds.as_deref().unwrap_or_default()));
    Health { healing, refusals, verification, survives, feeds, ..Health::new(problems::find(&cluster), warnings) }
}

/// The groups in which no majority follows one leader. Their replicas may still name their last one.
pub fn leaderless_groups(observation: &Observation) -> Vec<u64> {
    Cluster::new(observation).groups.iter().filter(|group| !group.is_led()).map(|group| group.id).collect()
}

/// Groups items by a key, in the order in which the keys first appear.
fn grouped<T, K: PartialEq>(items: impl IntoIterator<Item = T>, key_of: impl Fn(&T) -> K) -> Vec<(K, Vec<T>)> {
    let mut groups: Vec<(K, Vec<T>)> = Vec::new();
    for item in items {
        let key = key_of(&item);
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, members)) => members.push(item),
            None => groups.push((key, vec![item])),
        }
    }
    groups
}

/// What the planner does under `policy`, and how to make it do more.
pub fn balance_summary(policy: &BalancePolicy) -> &'static str {
    match policy.mode.as_str() {
        _ if policy.paused => PAUSED,
        "off" => "repair and balancing are off; turn them on with `drover balance set mode full`",
        "repair" => "repair is on and balancing is off; turn it on with `drover balance set mode full`",
        _ => "repair and balancing are on",
    }
}

/// The summary of a paused planner.
pub const PAUSED: &str = "the planner is paused and starts nothing, not even repairs; run `drover balance resume`";

/// Starts the status of a node that has found its cluster but has no id yet. [`assess`] recognizes it.
pub const WAITING_TO_JOIN: &str = "waiting to join cluster";
