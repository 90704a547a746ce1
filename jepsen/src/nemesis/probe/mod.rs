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
mod table;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use drover_client::{End, Error, GroupId, Interval, JobId, MoveRequest, MoveWhat, NodeId, RouteId, Timestamp};
use drover_guards::{CrashPoint, HOLD_MESSAGE};
use drover_testkit::moves::route_of;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

pub use self::table::Probe;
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

impl Probe {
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
        let running = probe.run(self, rng, stop);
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
