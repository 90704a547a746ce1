//! Job queues, while their range moves and the leader of every group is killed.
//!
//! A producer enqueues the jobs, and succeeds once the library reports the right result for each. A job waits until the
//! file `stage-N` of its stage exists, and then appends its number to the file `done`. So jobs are queued and running
//! during every fault, however fast the machine is.

use std::process::Command;

use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::Churning;
use drover_testkit::wait::wait_until;
use drover_types::{GroupId, NodeId};

use super::{Process, balancer};
use crate::port::{Protocol, Serving};

pub const JOBS: usize = 1000;
const STAGE_JOBS: usize = JOBS / 4;
pub const VICTIM: NodeId = NodeId(3);

/// Returns the sorted numbers of the jobs that ran. The producer and one worker connect to the first of `nodes` that
/// runs, and another worker to node 2. Each finds its port in the variable `PORT`, and `worker` receives it too.
pub async fn run(
    serving: &Serving<impl Protocol>,
    churn: Churning,
    producer: Command,
    worker: impl Fn(u16) -> Command,
    nodes: &[u64],
) -> Vec<usize> {
    let cluster = &serving.cluster;
    let dir = serving.cluster.dir();
    let ports = [balancer::start(serving, 0, nodes).await, balancer::start(serving, 0, &[2]).await];
    let start = |mut program: Command, port: u16, log: &str| {
        program.env("JOBS", JOBS.to_string()).env("STAGE_JOBS", STAGE_JOBS.to_string()).env("PORT", port.to_string());
        Process::start(program, dir.join(log))
    };
    let mut producer = start(producer, ports[0], "producer.log");
    let mut workers = ports.map(|port| start(worker(port), port, &format!("worker-{port}.log")));
    let done = || std::fs::read_to_string(dir.join("done")).unwrap_or_default();
    let open = |stage: usize| std::fs::write(dir.join(format!("stage-{stage}")), "").unwrap();
    let mut begin = async |stage: usize| {
        open(stage);
        let poll = async || {
            workers.iter_mut().chain([&mut producer]).for_each(Process::assert_running);
            let count = done().lines().count();
            if count > stage * STAGE_JOBS + STAGE_JOBS / 5 { Ok(()) } else { Err(count) }
        };
        wait_until(&format!("jobs of stage {stage}"), 5 * TIMEOUT, poll).await.unwrap();
    };

    begin(0).await;
    churn.wait_moves(1).await;
    for group in [vec![GroupId::DEFAULT], cluster.data_groups()].concat() {
        cluster.lead(group, VICTIM, TIMEOUT).await.unwrap();
    }
    begin(1).await;
    cluster.node(VICTIM).kill().unwrap();
    begin(2).await;
    churn.wait_moves(1).await;
    open(3);
    cluster.start_all(TIMEOUT).await.unwrap();
    producer.succeeds(10 * TIMEOUT).await;
    workers.iter_mut().for_each(Process::assert_running);
    eprintln!("the jobs overlapped {} moves", churn.moves());
    churn.finish().await;

    let mut numbers: Vec<usize> = done().lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}
