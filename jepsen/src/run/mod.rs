//! One run: a cluster, clients, nemeses; then everything is healed, read once more and judged.

mod after;
mod rounds;
mod setup;
mod worker;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, anyhow, bail};
use rand::Rng;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, Ending, PATIENCE, Plan};
use crate::event::{Event, Recorder};
use crate::judge::{self, Results};
use crate::nemesis::{Fault, Mended, Nemesis, Pace, Probe, Target};
use crate::net::Net;
use crate::ownership::{self, Ownership};
use crate::routes::{self, Maps, Row};
use crate::workload::{Clients, Generator, Kind, bound_to, cuts_of_sets, final_reads, set_up};
use crate::{edn, event, say};

pub use after::{Comparisons, DIFFER, Interventions, LEFT};
use after::{compare_replicas, compare_while_busy, nothing_left, settle, wait_for_owners};
use rounds::break_things;
use setup::{RemoveDir, clean_work, environment, settings, stamp};
use worker::{Worker, hot_keys};

/// How long a client waits for an answer.
const DEADLINE: Duration = Duration::from_secs(3);
/// How long links may take to nodes that have just come back, before everything counts as at rest.
const LINKS: Duration = Duration::from_secs(3);

/// What a run is to do; kept as `test.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Test {
    /// What clients do.
    pub workloads: Vec<String>,
    /// What breaks; may be empty.
    pub nemeses: Vec<Fault>,
    /// How many of them break at the same time, in turn; none: all.
    #[serde(default)]
    pub at_once: Option<usize>,
    /// Whether moves have to bear the loss of a node in each phase, and transactions across their cutovers.
    #[serde(default)]
    pub covers_moves: bool,
    /// For how long, in seconds.
    pub time_s: u64,
    /// Operations a second in all.
    pub rate: u64,
    /// Nodes.
    pub nodes: u64,
    /// Clients of each workload.
    pub clients: u64,
    /// Of everything that is drawn.
    pub seed: u64,
    /// Whom kills and pauses may meet; empty: anybody.
    #[serde(default)]
    pub targets: Vec<String>,
    /// At which steps nodes crash or stand still, by their names; empty: at all.
    #[serde(default)]
    pub steps: Vec<String>,
    /// What `probe` asks, by their names; empty: everything that is quick.
    #[serde(default)]
    pub probes: Vec<String>,
    /// `netns`, `loopback` or none.
    #[serde(default)]
    pub net: Option<String>,
    /// Settings of the nodes, as `section.name=value`.
    #[serde(default)]
    pub settings: Vec<String>,
    /// Variables of the nodes' processes, as `NAME=value`.
    #[serde(default)]
    pub environment: Vec<String>,
}

impl Test {
    /// A name for its folder: what runs and what breaks, or how many if they are many. `test.json` has them all.
    pub fn name(&self) -> String {
        const MANY: usize = 6;
        let short = |names: &[&str], what| match names.len() {
            0 => "none".to_owned(),
            count if count >= MANY => format!("{count}-{what}"),
            _ => names.join("+"),
        };
        let workloads: Vec<&str> = self.workloads.iter().map(String::as_str).collect();
        let faults: Vec<&str> = self.nemeses.iter().map(|fault| fault.name()).collect();
        format!("{}-{}", short(&workloads, "workloads"), short(&faults, "faults"))
    }

    /// Whether a library lies in front of the nodes' C library.
    fn needs_preload(&self) -> bool {
        let by_probe = |name: &String| Probe::by_name(name).is_some_and(Probe::needs_preload);
        self.nemeses.iter().any(|fault| fault.needs_preload()) || self.probes.iter().any(by_probe)
    }

    fn kinds(&self) -> Result<Vec<Kind>> {
        let kinds = self.workloads.iter().map(|name| {
            let known: Vec<&str> = Kind::ALL.iter().map(|kind| kind.name()).collect();
            Kind::by_name(name).ok_or_else(|| anyhow!("there is no workload {name}; there are {}", known.join(", ")))
        });
        kinds.collect()
    }
}

/// Begins the problem that a move stands still.
pub const STUCK: &str = "a move does not end within";
/// Begins the problem that a key is served by nobody before anything has broken.
pub const UNSERVED: &str = "the cluster does not serve";
/// Begins the problem that keys could not be read in the end.
pub const UNREAD: &str = "the last reads of";

/// What was seen besides the history; kept as `facts.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    /// What the network was.
    pub network: String,
    /// What did not recover, or was not right then.
    pub problems: Vec<String>,
    /// How long the nodes took to be ready when all was healed, in milliseconds.
    pub ready_after_ms: Option<u64>,
    /// How long jobs and locks took then.
    pub settled_after_ms: Option<u64>,
    /// What had to be done about moves then.
    #[serde(default)]
    pub interventions: Interventions,
    /// How often replicas were compared while clients wrote.
    #[serde(default)]
    pub comparisons: Comparisons,
    /// When the nemeses stopped, in nanoseconds since the run began.
    pub healed_at: u64,
    /// Lines of the logs at WARN or above, by their text without what differs, and how often.
    pub loud: BTreeMap<String, u64>,
    /// How many bytes each node had logged when everything was healed and had come to rest. Not since when: nodes whose clocks were
    /// wrong logged later times before.
    #[serde(default)]
    pub logged_before_rest: Vec<u64>,
    /// The same when everything had been looked at, before the nodes were stopped.
    #[serde(default)]
    pub logged_at_rest: Vec<u64>,
    /// Those of the lines above that were written since then.
    #[serde(default)]
    pub loud_at_rest: BTreeMap<String, u64>,
    /// Processes that ended by themselves.
    #[serde(default)]
    pub endings: Vec<Ending>,
    /// How many versions of the map of routes were looked at.
    pub maps_seen: u64,
    /// How many versions nodes have left out, each counted for itself.
    #[serde(default)]
    pub maps_skipped: u64,
    /// How many owners of keys were seen, each since another version.
    #[serde(default)]
    pub owners_seen: u64,
    /// Which group each version of the map that was looked at names for which range.
    #[serde(default)]
    pub maps: BTreeMap<u64, Vec<Row>>,
    /// Who owned what, by the nodes' logs; none for a run from before they were looked at.
    #[serde(default)]
    pub ownership: Option<Ownership>,
}

impl Facts {
    /// Takes what the logs say that lie in a run's folder.
    pub(crate) fn take_logs(&mut self, dir: &Path, test: &Test, history: &[Event]) {
        self.loud = loud_lines(dir, (1..=test.nodes).map(|node| (node, 0..u64::MAX)));
        // Where a run was broken off, nobody has noted the end.
        let ends = self.logged_at_rest.iter().copied().chain(std::iter::repeat(u64::MAX));
        let at_rest = self.logged_before_rest.iter().zip(ends).map(|(from, to)| *from..to);
        self.loud_at_rest = loud_lines(dir, (1..).zip(at_rest));
        // A clock that was wrong tells nothing of the order of things on different nodes.
        let clocks_agree = !test.nemeses.contains(&Fault::Clock);
        let logs = ownership::read(dir, test.nodes);
        self.ownership = Some(ownership::judge(&logs, &self.maps, history, clocks_agree));
    }
}

/// Where everything of a run lies.
#[derive(Debug, Clone)]
pub struct Places {
    /// The server.
    pub drover: PathBuf,
    /// The store of all runs.
    pub store: PathBuf,
    /// Where the nodes store while they run.
    pub work: PathBuf,
}

/// Runs a test; its folder, and what was found.
///
/// # Errors
/// If it could not be run. What was found is no error.
pub async fn run(test: &Test, places: &Places, stop: &CancellationToken) -> Result<(PathBuf, Results)> {
    let kinds = test.kinds()?;
    let dir = places.store.join(test.name()).join(stamp(SystemTime::now()));
    std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    std::fs::write(dir.join("test.json"), serde_json::to_string_pretty(test)?)?;
    let net = Net::new(test.nodes, test.net.as_deref())?;
    let mut facts = Facts { network: net.describe(), ..Facts::default() };
    say(&format!("{}: {} nodes over {}", test.name(), test.nodes, facts.network));
    let work = places.work.join(format!("drover-jepsen-{}", std::process::id()));
    clean_work(&places.work);
    let _removed = RemoveDir(work.clone());
    let of_sets =
        if kinds.contains(&Kind::Set) { test.rate.saturating_mul(test.time_s) / kinds.len() as u64 } else { 0 };
    let plan = Plan {
        nodes: test.nodes,
        more_cuts: cuts_of_sets(of_sets),
        binary: places.drover.clone(),
        settings: settings(test)?,
        environment: environment(test, &work)?,
        own_disks: test.nemeses.iter().any(|fault| fault.needs_disks()),
        preload: test.needs_preload(),
        dir: work,
    };
    let cluster = Arc::new(Cluster::start(plan, net).await?);
    let recorder = Arc::new(Recorder::new());
    let driven = drive(test, &kinds, &cluster, &recorder, &mut facts, stop).await;
    // Whatever happened, the logs and the history are kept.
    let finished = cluster.finish(&dir);
    facts.endings = cluster.endings();
    let history = recorder.history();
    facts.take_logs(&dir, test, &history);
    event::save(&dir.join("history.jsonl"), &history)?;
    edn::save(&dir.join("history.edn"), &history)?;
    if let Err(error) = driven {
        facts.problems.push(format!("{error:#}"));
    }
    std::fs::write(dir.join("facts.json"), serde_json::to_string_pretty(&facts)?)?;
    finished?;
    let results = judge::judge(test, &facts, &history)?;
    judge::write(&dir, test, &results, &history)?;
    Ok((dir, results))
}

async fn drive(
    test: &Test,
    kinds: &[Kind],
    cluster: &Arc<Cluster>,
    recorder: &Arc<Recorder>,
    facts: &mut Facts,
    stop: &CancellationToken,
) -> Result<()> {
    let client = cluster.client(None, DEADLINE).await?;
    wait_for_owners(&client).await?;
    let (mut doors, mut plain) = (Vec::new(), Vec::new());
    for node in cluster.nodes() {
        doors.push(cluster.client(Some(node), DEADLINE).await?);
        plain.push(cluster.plain_client(node, DEADLINE).await?);
    }
    for kind in kinds {
        let filled = set_up(*kind, &client.with_deadline(PATIENCE)).await;
        filled.map_err(|error| anyhow!("{} could not be set up: {error}", kind.name()))?;
    }
    let (halt, healed) = (stop.child_token(), CancellationToken::new());
    let mut clients = JoinSet::new();
    let mut keys: Vec<(Kind, Arc<AtomicU64>)> = Vec::new();
    let processes = Arc::new(AtomicU64::new(test.clients * kinds.len() as u64));
    for (place, kind) in kinds.iter().enumerate() {
        let shared = Arc::new(AtomicU64::new(0));
        keys.push((*kind, Arc::clone(&shared)));
        for number in 0..test.clients {
            let node = bound_to(*kind, number, test.nodes);
            let own = cluster.client(node, DEADLINE).await?;
            let worker = Worker {
                kind: *kind,
                process: place as u64 * test.clients + number,
                node,
                generator: Generator::new(*kind, test.seed, number, test.clients),
                clients: Clients { own, doors: doors.clone(), plain: plain.clone(), turn: number },
                recorder: Arc::clone(recorder),
                processes: Arc::clone(&processes),
                keys: Arc::clone(&shared),
                pause: Duration::from_secs_f64((test.clients * kinds.len() as u64) as f64 / test.rate.max(1) as f64),
            };
            clients.spawn(worker.run(halt.clone()));
        }
    }
    let maps = Arc::new(Maps::default());
    let watcher = tokio::spawn(routes::watch(doors.clone(), Arc::clone(&maps), healed.clone()));
    let compared = tokio::spawn(compare_while_busy(client.clone(), halt.clone()));
    let mut nemeses = Vec::new();
    let hot = {
        let keys = keys.clone();
        Arc::new(move || hot_keys(&keys)) as Arc<dyn Fn() -> Vec<String> + Send + Sync>
    };
    for fault in &test.nemeses {
        let nemesis = Nemesis {
            cluster: Arc::clone(cluster),
            client: cluster.client(None, Duration::from_secs(5)).await?,
            recorder: Arc::clone(recorder),
            targets: test.targets.iter().filter_map(|name| Target::by_name(name)).collect(),
            steps: test.steps.iter().filter_map(|name| name.parse().ok()).collect(),
            probes: test.probes.iter().filter_map(|name| Probe::by_name(name)).collect(),
            turns: Arc::default(),
            is_alone: test.nemeses.len() == 1,
            pace: Pace::default(),
            hot: Arc::clone(&hot),
            tried: Arc::default(),
        };
        nemeses.push((*fault, nemesis));
    }
    let broken = break_things(test, &nemeses, cluster, stop).await;
    let mended = Instant::now();
    facts.healed_at = recorder.history().last().map_or(0, |event| event.time);
    let ready = heal(cluster).await;
    let rests = Instant::now() + LINKS;
    facts.ready_after_ms = ready.is_ok().then(|| millis(mended));
    // What does not recover keeps nobody from looking at all the rest, unless nodes end themselves at each start.
    let is_lost = ready.is_err() && cluster.endings().iter().any(|ending| !judge::is_explained(ending, &test.nemeses));
    let failed = [broken, ready].into_iter().filter_map(Result::err);
    facts.problems.extend(failed.map(|why| format!("{why:#}")));
    if is_lost {
        healed.cancel();
        bail!("nodes end by themselves; nothing else is waited for");
    }
    // Clients go on for a moment after everything is well: what was put off is in their way then, if at all.
    tokio::time::sleep(Duration::from_secs(1)).await;
    halt.cancel();
    while let Some(ended) = clients.join_next().await {
        ended.context("a client")?;
    }
    let (differences, comparisons) = compared.await.context("whoever compares replicas")?;
    facts.problems.extend(differences);
    facts.comparisons = comparisons;
    facts.interventions = settle(&client, mended, facts).await;
    facts.settled_after_ms = Some(millis(mended));
    tokio::time::sleep_until(rests.into()).await;
    facts.logged_before_rest = cluster.nodes().into_iter().map(|node| cluster.has_said(node)).collect();
    for (kind, keys) in &keys {
        let process = processes.fetch_add(1, Ordering::Relaxed);
        let own = Clients { own: client.clone(), doors: doors.clone(), plain: plain.clone(), turn: 0 };
        let read = final_reads(*kind, &own, recorder, keys.load(Ordering::Relaxed), process).await;
        if let Err(why) = read {
            facts.problems.push(format!("{UNREAD} {}: {why}", kind.name()));
        }
    }
    nothing_left(cluster, mended, facts).await;
    compare_replicas(&client, mended, facts).await;
    facts.logged_at_rest = cluster.nodes().into_iter().map(|node| cluster.has_said(node)).collect();
    healed.cancel();
    watcher.await.context("the watcher of routes")?;
    (facts.maps_seen, facts.maps_skipped, facts.owners_seen) = (maps.seen(), maps.skipped(), maps.owners_seen());
    facts.maps = maps.rows();
    facts.problems.extend(maps.problems());
    if stop.is_cancelled() {
        bail!("interrupted");
    }
    Ok(())
}

/// Mends everything and waits until every node is ready. What a node says of its files from then on is by nothing that was done before.
async fn heal(cluster: &Cluster) -> Result<()> {
    cluster.heal()?;
    cluster.wait_ready(PATIENCE).await?;
    cluster.nodes().into_iter().try_for_each(|node| cluster.note(node, &Mended { fault: None }.line()))
}

/// What is loud in this part of the log of each of these nodes, in bytes, and how often.
fn loud_lines(dir: &Path, nodes: impl Iterator<Item = (u64, Range<u64>)>) -> BTreeMap<String, u64> {
    let mut loud = BTreeMap::new();
    for (node, part) in nodes {
        let Ok(log) = std::fs::read(dir.join(format!("n{node}.log"))) else { continue };
        let [from, to] = [part.start, part.end].map(|at| usize::try_from(at).unwrap_or(usize::MAX).min(log.len()));
        let said = String::from_utf8_lossy(log.get(from..to).unwrap_or_default());
        judge::loud(&said).into_iter().for_each(|line| *loud.entry(line).or_default() += 1);
    }
    loud
}

fn millis(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Cancels at the first SIGINT or SIGTERM, so that everything is removed; ends the process at the second.
pub fn stop_by_signal() -> Result<CancellationToken> {
    let token = CancellationToken::new();
    let asked = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(signal, 1, Arc::clone(&asked))?;
        signal_hook::flag::register(signal, Arc::clone(&asked))?;
    }
    let stop = token.clone();
    tokio::spawn(async move {
        while !asked.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        stop.cancel();
    });
    Ok(token)
}

/// A seed for those who give none.
pub fn any_seed() -> u64 {
    rand::rng().random_range(0..1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_loud_is_counted_from_a_place_in_each_log_on() {
        let dir = tempfile::tempdir().unwrap();
        let (before, after) = ("WARN a: early\n", "INFO b: well\nWARN a: late\n");
        std::fs::write(dir.path().join("n1.log"), format!("{before}{after}")).unwrap();
        std::fs::write(dir.path().join("n2.log"), before).unwrap();
        let loud = |from: [u64; 3]| loud_lines(dir.path(), (1..).zip(from.map(|from| from..1_000)));
        assert_eq!(loud([0, 0, 0]), BTreeMap::from([("WARN a: early".into(), 2), ("WARN a: late".into(), 1)]));
        assert_eq!(loud([before.len() as u64, 1_000, 0]), BTreeMap::from([("WARN a: late".into(), 1)]));
    }
}
