//! Job queues, Patroni and kube-apiserver run together through each kind of outage.
//!
//! Each queue has a directory, a worker and a producer, whose scripts are in `tests/e2e/programs/outages`. They share
//! these files with the test:
//!
//! | File | Holds |
//! |---|---|
//! | `../round` | One byte for each outage that has ended. A job's name is this size, a dash and a number |
//! | `sent` | The jobs that the library has accepted |
//! | `done` | The jobs that have run |

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use drover_types::NodeId;
use futures::future::join_all;
use serde_json::json;
use tokio::time::sleep;

use super::{Process, balancer, confined, program, python_path, script};
use crate::aws::Aws;
use crate::etcd::Etcd;
use crate::etcd::programs::kubernetes::server::ApiServer;
use crate::etcd::programs::patroni::Member;
use crate::port::{wait_all_serving, with_ports_of_0_4};
use crate::redis::Redis;
use crate::redis::sentinel::{agreed, port};

/// How to run a queue library.
struct Library {
    /// The name of the queue.
    name: &'static str,
    /// The entry in `programs.toml`.
    id: &'static str,
    /// The script that runs the worker and the producer.
    file: &'static str,
}

const QUEUES: [Library; 8] = [
    Library { name: "celery", id: "celery", file: "with_celery.py" },
    Library { name: "celery-sentinel", id: "celery", file: "with_celery.py" },
    Library { name: "celery-sqs", id: "celery-aws", file: "with_celery_sqs.py" },
    Library { name: "rq", id: "rq", file: "with_rq.py" },
    Library { name: "rq-idle", id: "rq", file: "with_idle_rq.py" },
    Library { name: "sidekiq", id: "sidekiq", file: "with_sidekiq.rb" },
    Library { name: "bullmq", id: "bullmq", file: "with_bullmq.cjs" },
    Library { name: "sqs", id: "boto3", file: "with_sqs.py" },
];
/// Each outage, its node, and its length in seconds. Those that make clients leave their node come last.
const OUTAGES: [(Outage, NodeOf, u64); 6] = [
    (Outage::LostMajority, NodeOf::Balancers, 25),
    (Outage::Pause, NodeOf::Balancers, 30),
    (Outage::Partition, NodeOf::Sentinel, 40),
    (Outage::Partition, NodeOf::Patroni, 40),
    (Outage::Partition, NodeOf::Balancers, 40),
    (Outage::Kill, NodeOf::Balancers, 0),
];
/// How soon after an outage every program must work again.
const RECOVERY: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

/// Whose current node an outage hits. Only the load balancers return to their first choice after an outage.
#[derive(Debug, Clone, Copy)]
enum NodeOf {
    Balancers,
    Sentinel,
    Patroni,
}

/// What happens to a node, which first becomes the leader of every group.
#[derive(Debug, Clone, Copy)]
enum Outage {
    LostMajority,
    Pause,
    Partition,
    /// The node never returns.
    Kill,
}

impl Outage {
    async fn run(self, cluster: &Cluster, victim: NodeId, length: Duration) {
        cluster.lead_all(victim).await.unwrap();
        let others = || cluster.nodes().iter().filter(|node| node.id() != victim);
        match self {
            Self::LostMajority => others().for_each(|node| node.kill().unwrap()),
            Self::Pause => cluster.node(victim).stop().unwrap(),
            Self::Partition => cluster.isolate(victim),
            Self::Kill => cluster.node(victim).kill().unwrap(),
        }
        sleep(length).await;
        match self {
            Self::LostMajority => cluster.start_all(TIMEOUT).await.unwrap(),
            Self::Pause => cluster.node(victim).resume().unwrap(),
            Self::Partition => cluster.heal(),
            Self::Kill => {}
        }
    }
}

/// The Redis port of the load balancer, those of the nodes, and the AWS endpoint.
struct Addresses {
    redis: u16,
    sentinels: String,
    aws: String,
}

struct Queue {
    name: &'static str,
    dir: PathBuf,
    processes: [Process; 2],
}

impl Queue {
    /// The producer pauses for `interval` after each job.
    fn start(parent: &Path, library: Library, addresses: &Addresses, interval: Duration) -> Self {
        let Library { name, id, file } = library;
        let dir = parent.join(name);
        std::fs::create_dir(&dir).unwrap();
        let processes = ["work", "produce"].map(|role| {
            let mut command = crate::aws::programs::client(program(id), &addresses.aws);
            command.arg(script("outages").join(file)).arg(role).env("PYTHONPATH", python_path("outages"));
            command.env("QUEUE", name).env("PORT", addresses.redis.to_string()).env("PORTS", &addresses.sentinels);
            command.env("INTERVAL_S", interval.as_secs_f64().to_string());
            Process::start(command, dir.join(format!("{role}.log")))
        });
        Self { name, dir, processes }
    }

    fn jobs(&mut self, file: &str) -> BTreeSet<String> {
        self.processes.iter_mut().for_each(Process::assert_running);
        std::fs::read_to_string(self.dir.join(file)).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    async fn wait_round(&mut self, round: u64, timeout: Duration) {
        let prefix = format!("{round}-");
        wait_working(self.name, timeout, async || {
            self.jobs("done").iter().any(|job| job.starts_with(&prefix)).then_some(()).ok_or("no new job".to_owned())
        })
        .await;
    }

    /// A job that a worker had reserved returns only after the library's own timeout.
    async fn wait_all_done(&mut self) {
        let sent = self.jobs("sent");
        assert!(sent.len() >= OUTAGES.len(), "{} sent only {sent:?}", self.name);
        wait_working(&format!("{} with all {} jobs", self.name, sent.len()), 4 * TIMEOUT, async || {
            let missing = &sent - &self.jobs("done");
            missing.is_empty().then_some(()).ok_or(format!("{missing:?} have not run"))
        })
        .await;
    }
}

async fn wait_working(name: &str, timeout: Duration, mut probe: impl AsyncFnMut() -> Result<(), String>) {
    let started = Instant::now();
    let poll = async || {
        sleep(POLL).await;
        probe().await
    };
    wait_until(name, timeout, poll).await.unwrap();
    eprintln!("  {name}: {:.1?}", started.elapsed());
}

async fn create_config_map(server: &ApiServer) -> Result<(), String> {
    let map = json!({"metadata": {"generateName": "probe-"}});
    let reply = server.send("POST", "/api/v1/namespaces/default/configmaps", Some(&map)).await;
    (reply.status == 201).then_some(()).ok_or(format!("{reply:?}"))
}

/// Also returns the node that is Sentinel mode's master, and the first choice of the load balancers. They check no
/// health, so their clients stay on it for as long as it accepts connections.
async fn start_cluster() -> (Cluster, NodeId, Addresses) {
    // The default deadline, so that requests fail before an outage ends.
    let builder = Cluster::builder().data_groups(1).with_proxies().set("limits.default_deadline_ms", 10_000);
    let redis = Redis::start(with_ports_of_0_4(builder)).await;
    wait_all_serving(&redis.cluster).await;
    let victim = agreed(&redis, &[1, 2, 3]).await;
    let nodes = [0, 1, 2].map(|at| (victim - 1 + at) % 3 + 1);
    let sentinels = nodes.map(|node| port(&redis, node)).join(" ");
    let balanced = balancer::start(&redis, 0, &nodes).await;
    let aws = Aws::of(redis.cluster);
    let endpoint = format!("http://127.0.0.1:{}", balancer::start(&aws, 0, &nodes).await);
    (aws.cluster, NodeId(victim), Addresses { redis: balanced, sentinels, aws: endpoint })
}

#[test]
#[ignore = "deep tier"]
fn no_program_exits_stalls_or_loses_a_job_as_root() {
    confined(async {
        let (cluster, preferred, addresses) = start_cluster().await;
        let etcd = Etcd::of(cluster);
        let mut patroni = Member::start(&etcd, "patroni");
        let kubernetes = ApiServer::on_drover(&etcd, &[]).await;
        let etcd_nodes = BTreeMap::from([1, 2, 3].map(|node| (etcd.address(node), NodeId(node))));
        let redis = Redis::of(etcd.cluster);
        let cluster = &redis.cluster;
        let dir = redis.cluster.dir();
        let rounds = std::fs::File::create(dir.join("round")).unwrap();
        let mut queues = QUEUES.map(|row| Queue::start(dir, row, &addresses, Duration::from_secs(2)));
        let mut wait_all_working = async |patroni: &mut Member, round: u64, timeout: Duration| {
            rounds.set_len(round).unwrap();
            let since = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
            tokio::join!(
                join_all(queues.iter_mut().map(|queue| queue.wait_round(round, timeout))),
                wait_working("patroni", timeout, async || patroni.check_primary(since).await),
                wait_working("kube-apiserver", timeout, async || create_config_map(&kubernetes).await),
            );
        };

        wait_all_working(&mut patroni, 0, 5 * TIMEOUT).await;
        for (round, (outage, node_of, seconds)) in (1..).zip(OUTAGES) {
            let victim = match node_of {
                NodeOf::Balancers => preferred,
                NodeOf::Sentinel => NodeId(agreed(&redis, &[1, 2, 3]).await),
                NodeOf::Patroni => etcd_nodes[&patroni.etcd_address()],
            };
            outage.run(cluster, victim, Duration::from_secs(seconds)).await;
            eprintln!("after {outage:?} on the node of {node_of:?}");
            wait_all_working(&mut patroni, round, RECOVERY).await;
        }
        join_all(queues.iter_mut().map(Queue::wait_all_done)).await;
    });
}

/// The queues are busy, so that a kill is likely to lose the reply of a pop. Redelivery has its default setting.
#[test]
#[ignore = "deep tier"]
fn celery_and_sidekiq_lose_no_job_when_their_node_is_killed_three_times_as_root() {
    confined(async {
        let (cluster, _, addresses) = start_cluster().await;
        let redis = Redis::of(cluster);
        let cluster = &redis.cluster;
        let dir = redis.cluster.dir();
        let rounds = std::fs::File::create(dir.join("round")).unwrap();
        // These follow Sentinel mode's master.
        let rows = QUEUES.into_iter().filter(|row| ["celery-sentinel", "sidekiq"].contains(&row.name));
        let mut queues = Vec::from_iter(rows.map(|row| Queue::start(dir, row, &addresses, Duration::from_millis(10))));
        for round in 0..=3 {
            if round > 0 {
                let victim = NodeId(agreed(&redis, &[1, 2, 3]).await);
                Outage::Kill.run(cluster, victim, Duration::ZERO).await;
                cluster.start_all(TIMEOUT).await.unwrap();
            }
            rounds.set_len(round).unwrap();
            join_all(queues.iter_mut().map(|queue| queue.wait_round(round, 5 * TIMEOUT))).await;
        }
        join_all(queues.iter_mut().map(Queue::wait_all_done)).await;
    });
}

/// These have no Sentinel mode here, so they wait for their node to restart.
#[test]
#[ignore = "deep tier"]
fn huey_and_taskiq_lose_no_job_when_their_node_is_killed_three_times_as_root() {
    confined(async {
        let (cluster, victim, addresses) = start_cluster().await;
        let redis = Redis::of(cluster);
        let addresses = Addresses { redis: port(&redis, victim.0).parse().unwrap(), ..addresses };
        let cluster = &redis.cluster;
        let rounds = std::fs::File::create(cluster.dir().join("round")).unwrap();
        let rows = [
            Library { name: "huey", id: "huey", file: "with_huey.py" },
            Library { name: "taskiq", id: "taskiq", file: "with_taskiq.py" },
        ];
        let mut queues = rows.map(|row| Queue::start(cluster.dir(), row, &addresses, Duration::from_millis(10)));
        for round in 0..=3 {
            if round > 0 {
                Outage::Kill.run(cluster, victim, Duration::ZERO).await;
                cluster.start_all(TIMEOUT).await.unwrap();
            }
            rounds.set_len(round).unwrap();
            join_all(queues.iter_mut().map(|queue| queue.wait_round(round, 5 * TIMEOUT))).await;
        }
        join_all(queues.iter_mut().map(Queue::wait_all_done)).await;
    });
}
