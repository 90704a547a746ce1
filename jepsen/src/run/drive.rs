//! Drives a started cluster: connects, starts the workloads, injects faults, heals, and checks what is left.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use drover_checkers::history::Recorder;
use drover_client::Client;
use tokio::sync::RwLock;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use super::after::{
    compare_replicas, compare_while_busy, nothing_left, wait_for_owners, wait_quiescent, wait_verified,
};
use super::rounds::run_nemeses;
use super::worker::{Worker, hot_keys};
use super::{Comparisons, Facts, INTERRUPTED, Test, UNREAD, heal, millis};
use crate::analysis;
use crate::cluster::Cluster;
use crate::nemesis::{
    BulkSchedule, Fault, KEYSPACE, Nemesis, Probe, Target, prepare_adoption, prepare_planner, start_repairs,
    stop_planner,
};
use crate::routes::{self, Maps};
use crate::workload::{
    AwsClient, Clients, ETCD_KEYSPACE, EtcdClient, Generator, Kind, Loader, Mirror, REDIS_KEYSPACE, RedisClient,
    S3Client, Watchers, age, bound_to, final_reads, set_up, sparse,
};

/// The client request deadline.
const DEADLINE: Duration = Duration::from_secs(3);
/// Time for peers to reconnect to restarted nodes before the cluster counts as recovered.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

/// Runs the workloads and nemeses of `test`, and records in `facts` what the history does not show.
pub(super) async fn drive(
    test: &Test,
    kinds: &[Kind],
    cluster: &Arc<Cluster>,
    recorder: &Arc<Recorder>,
    facts: &mut Facts,
    stop: &CancellationToken,
) -> Result<()> {
    let driver = Driver::connect(test, kinds, cluster, recorder).await?;
    let Driver { client, gateways, sides, .. } = &driver;
    if test.aged {
        age(&sides[0]).await?;
    }
    // Watchers start before the first write, so that events alone make up their copies.
    let watchers = if test.watch { Some(Watchers::start(sides, recorder).await?) } else { None };
    let mirror = if test.feed { Some(Mirror::start(&sides[0], recorder, test.seed).await?) } else { None };
    driver.prepare().await?;

    let halt = stop.child_token();
    let healed = CancellationToken::new();
    let mut load = driver.start_load(&halt).await?;
    let maps = Arc::new(Maps::default());
    let watcher = tokio::spawn(routes::watch(gateways.clone(), test.prefix(), Arc::clone(&maps), healed.clone()));
    let compared = driver.start_comparing(&halt);
    let bulk = test.bulk.then(Arc::<BulkSchedule>::default);
    let nemeses = driver.nemeses(&load, bulk.as_ref()).await?;
    let loader = Loader { clients: sides[0].clone(), recorder: Arc::clone(recorder) };
    let loading = bulk.map(|schedule| tokio::spawn(loader.clone().run(schedule, test.seed, halt.clone())));
    let broken = run_nemeses(test, &nemeses, cluster, recorder, stop).await;

    let healed_at = Instant::now();
    facts.healed_at = recorder.now();
    let ready = heal(cluster).await;
    let reconnected = Instant::now() + RECONNECT_TIME;
    facts.ready_after_ms = ready.is_ok().then(|| millis(healed_at));
    // Run the remaining checks even if recovery failed, unless nodes crash at every start.
    let is_lost = ready.is_err() && cluster.exits().iter().any(|exit| !analysis::is_explained(exit, &test.nemeses));
    let failed = [broken, ready].into_iter().filter_map(Result::err);
    facts.problems.extend(failed.map(|why| format!("{why:#}")));
    if is_lost {
        halt.cancel();
        healed.cancel();
        bail!("nodes exited unexpectedly; skipping the remaining checks");
    }
    if test.nemeses.contains(&Fault::Planner)
        && let Err(why) = stop_planner(client).await
    {
        facts.problems.push(format!("{why:#}"));
    }

    // Keep the clients running briefly after recovery, so that they meet any deferred work.
    tokio::time::sleep(Duration::from_secs(1)).await;
    halt.cancel();
    while let Some(ended) = load.workers.join_next().await {
        ended.context("a client task failed")?;
    }
    let ingestions = match loading {
        Some(loading) => loading.await.context("the loader's task failed")??,
        None => Vec::new(),
    };
    let (differences, comparisons) = compared.await.context("the replica comparison task failed")?;
    facts.problems.extend(differences);
    facts.comparisons = comparisons;
    facts.interventions = wait_quiescent(client, healed_at, facts).await;
    facts.quiescent_after_ms = Some(millis(healed_at));
    tokio::time::sleep_until(reconnected.into()).await;
    facts.log_bytes_at_recovery = cluster.nodes().into_iter().map(|node| cluster.log_len(node)).collect();

    driver.read_everything(&load, facts).await;
    if let Err(why) = loader.read_all(&ingestions).await {
        facts.problems.push(format!("{UNREAD} {why:#}"));
    }
    if let Some(mirror) = mirror {
        facts.mirrored = mirror.finish().await;
    }
    if let Some(watchers) = watchers {
        facts.watches = watchers.finish().await?;
    }
    nothing_left(cluster, healed_at, facts).await;
    compare_replicas(client, healed_at, facts).await;
    wait_verified(client, healed_at, facts).await;
    facts.log_bytes_at_end = cluster.nodes().into_iter().map(|node| cluster.log_len(node)).collect();
    healed.cancel();
    watcher.await.context("the route watcher failed")?;
    facts.maps_seen = maps.seen();
    facts.maps_skipped = maps.skipped();
    facts.owners_seen = maps.owners_seen();
    facts.maps = maps.rows();
    facts.problems.extend(maps.problems());
    if stop.is_cancelled() {
        bail!(INTERRUPTED);
    }
    Ok(())
}

/// A run's connections to its cluster.
struct Driver<'a> {
    test: &'a Test,
    kinds: &'a [Kind],
    cluster: &'a Arc<Cluster>,
    recorder: &'a Arc<Recorder>,
    /// A client of all nodes.
    client: Client,
    /// One client for each node.
    gateways: Vec<Client>,
    /// The workloads' clients: one set, or one for each side of an adoption.
    sides: Vec<Clients>,
    /// See [`Nemesis::prefixes`].
    prefixes: Vec<Bytes>,
    /// See [`Nemesis::sampled`].
    sampled: Vec<Bytes>,
}

/// The running workloads. Dropping it aborts them.
struct Load {
    workers: JoinSet<()>,
    /// The key counter that each workload's clients share.
    keys: Vec<(Kind, Arc<AtomicU64>)>,
    /// The next unused process number.
    processes: Arc<AtomicU64>,
    /// Locking this for writing pauses the workloads.
    traffic: Arc<RwLock<()>>,
}

impl<'a> Driver<'a> {
    /// Waits until the cluster serves, and connects through the protocol that the test uses.
    async fn connect(
        test: &'a Test,
        kinds: &'a [Kind],
        cluster: &'a Arc<Cluster>,
        recorder: &'a Arc<Recorder>,
    ) -> Result<Self> {
        let client = cluster.client(None, DEADLINE).await?;
        wait_for_owners(&client).await?;
        let mut gateways = Vec::new();
        let mut plain = Vec::new();
        for node in cluster.nodes() {
            gateways.push(cluster.client(Some(node), DEADLINE).await?);
            plain.push(cluster.plain_client(node, DEADLINE).await?);
        }
        let default = Clients {
            own: client.clone(),
            gateways: gateways.clone(),
            plain,
            etcd: None,
            redis: None,
            aws: None,
            s3: None,
            turn: 0,
            prefix: test.prefix(),
        };
        let mut sides = vec![default];
        let mut prefixes: Vec<Bytes> = vec![test.prefix().into()];
        if test.adopts() {
            prefixes.push(prepare_adoption(&client).await?);
            sides.push(sides[0].in_keyspace(KEYSPACE).await?);
        }
        if test.etcd {
            let (etcd, prefix) = EtcdClient::prepare(cluster, &client).await?;
            sides[0] = Clients { etcd: Some(etcd), ..sides[0].in_keyspace(ETCD_KEYSPACE).await? };
            prefixes[0] = prefix;
        }
        if test.redis {
            let (redis, prefix) = RedisClient::prepare(cluster, &client).await?;
            sides[0] = Clients { redis: Some(redis), ..sides[0].in_keyspace(REDIS_KEYSPACE).await? };
            prefixes[0] = prefix;
        }
        let mut sampled = Vec::new();
        if test.aws {
            let (aws, keys) = AwsClient::prepare(cluster, &client, kinds).await?;
            sides[0].aws = Some(aws);
            sampled = keys;
        }
        if test.s3 {
            let (s3, keys) = S3Client::prepare(cluster, &client).await?;
            sides[0].s3 = Some(s3);
            sampled = keys;
        }
        Ok(Self { test, kinds, cluster, recorder, client, gateways, sides, prefixes, sampled })
    }

    /// Writes the workloads' initial data, and sets the policies that the faults need.
    async fn prepare(&self) -> Result<()> {
        let Self { test, kinds, .. } = *self;
        for kind in kinds {
            let filled = set_up(*kind, &self.sides[0]).await;
            filled.map_err(|error| anyhow!("{} could not be set up: {error}", kind.name()))?;
        }
        if test.nemeses.contains(&Fault::Planner) {
            prepare_planner(&self.client, test.seed).await?;
        }
        if test.nemeses.contains(&Fault::BadDisk) {
            start_repairs(&self.client).await?;
        }
        Ok(())
    }

    /// Starts the clients of every workload. They run until `halt`.
    async fn start_load(&self, halt: &CancellationToken) -> Result<Load> {
        let Self { test, kinds, cluster, recorder, .. } = *self;
        let traffic: Arc<RwLock<()>> = Arc::default();
        let mut workers = JoinSet::new();
        let mut keys: Vec<(Kind, Arc<AtomicU64>)> = Vec::new();
        let processes = Arc::new(AtomicU64::new(test.clients * kinds.len() as u64));
        if kinds.contains(&Kind::Sparse) {
            sparse::fill(&self.sides[0], recorder, processes.fetch_add(1, Ordering::Relaxed)).await?;
        }
        for (place, kind) in kinds.iter().enumerate() {
            let shared = Arc::new(AtomicU64::new(0));
            keys.push((*kind, Arc::clone(&shared)));
            for number in 0..test.clients {
                let node = bound_to(*kind, number, test.nodes);
                // Alternate in pairs, so that each side has pinned and unpinned clients.
                let side = &self.sides[usize::try_from(number / 2)? % self.sides.len()];
                let own = cluster.client(node, DEADLINE).await?.keyspace(side.own.keyspace_name()).await?;
                let etcd = side.etcd.as_ref().map(|etcd| etcd.pinned(node));
                let redis = side.redis.as_ref().map(|redis| redis.pinned(node));
                let aws = side.aws.as_ref().map(|aws| aws.pinned(node));
                let s3 = side.s3.as_ref().map(|s3| s3.pinned(node));
                let worker = Worker {
                    kind: *kind,
                    process: place as u64 * test.clients + number,
                    node,
                    generator: Generator::new(*kind, test.seed, number, test.clients),
                    clients: Clients { own, etcd, redis, aws, s3, turn: number, ..side.clone() },
                    recorder: Arc::clone(recorder),
                    processes: Arc::clone(&processes),
                    keys: Arc::clone(&shared),
                    traffic: Arc::clone(&traffic),
                    pause: Duration::from_secs_f64(
                        (test.clients * kinds.len() as u64) as f64 / test.rate.max(1) as f64,
                    ) * kind.cost(),
                };
                workers.spawn(worker.run(halt.clone()));
            }
        }
        Ok(Load { workers, keys, processes, traffic })
    }

    /// Compares replicas until `halt`, unless that would interfere with a fault.
    fn start_comparing(&self, halt: &CancellationToken) -> JoinHandle<(Vec<String>, Comparisons)> {
        let stop_comparing = halt.child_token();
        if self.test.nemeses.contains(&Fault::StalledDisk) {
            // A comparison appends an entry, which would block a stalled leader and so cause the failover under test.
            stop_comparing.cancel();
        }
        if self.test.nemeses.contains(&Fault::BadDisk) {
            // A comparison reads every table, and so would find the damage that the nodes must find themselves.
            stop_comparing.cancel();
        }
        tokio::spawn(compare_while_busy(self.client.clone(), stop_comparing))
    }

    /// Creates a nemesis for each of the test's faults.
    async fn nemeses(&self, load: &Load, bulk: Option<&Arc<BulkSchedule>>) -> Result<Vec<(Fault, Nemesis)>> {
        let Self { test, kinds, cluster, recorder, .. } = *self;
        let mut nemeses = Vec::new();
        let hot = {
            let keys = load.keys.clone();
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
                pace: test.pace(kinds),
                power_during: test.power_during.clone(),
                hot: Arc::clone(&hot),
                prefixes: self.prefixes.clone(),
                sampled: self.sampled.clone(),
                prefix_turns: Arc::default(),
                faults: test.nemeses.clone(),
                gather: test.gather,
                bulk: bulk.cloned(),
                tried: Arc::default(),
                traffic: Arc::clone(&load.traffic),
            };
            nemeses.push((*fault, nemesis));
        }
        Ok(nemeses)
    }

    /// Makes the final reads of every workload, on every side.
    async fn read_everything(&self, load: &Load, facts: &mut Facts) {
        for (kind, keys) in &load.keys {
            let process = load.processes.fetch_add(1, Ordering::Relaxed);
            for side in &self.sides {
                let read = final_reads(*kind, side, self.recorder, keys.load(Ordering::Relaxed), process).await;
                if let Err(why) = read {
                    facts.problems.push(format!("{UNREAD} {}: {why}", kind.name()));
                }
            }
        }
    }
}
