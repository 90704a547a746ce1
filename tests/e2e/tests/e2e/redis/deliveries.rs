//! Without a fault, no popped job returns. With one, the default setting loses none.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::wait::eventually;
use drover_types::{Interval, NodeId};
use tokio::time::sleep;

use super::batches::{reply, send};
use super::*;
use crate::cli::Cli;
use crate::compat::released_binary;
use crate::port::wait_rows;

const SIDEKIQ_JOB: &str = r#"{"class":"Mail","args":[],"jid":"b4a577edbccf1d805744efa9"}"#;
/// One fetch for each library that pops a job before it records it.
const FETCHES: [Fetch<'static>; 5] = [
    Fetch { list: "queue:default", job: SIDEKIQ_JOB, pop: "BRPOP queue:default 2" },
    Fetch { list: "rq:queue:default", job: "id", pop: "LPOP rq:queue:default" },
    Fetch { list: "huey.redis.shop", job: "pickle", pop: "BRPOP huey.redis.shop 1" },
    Fetch { list: "resque:queue:mail", job: r#"{"class":"Mail","args":[]}"#, pop: "LPOP resque:queue:mail" },
    Fetch { list: "taskiq", job: r#"{"task_id":"1"}"#, pop: "BRPOP taskiq 0" },
];

/// A library's queue, a job in it, and the command with which a worker pops the job.
#[derive(Clone, Copy)]
struct Fetch<'a> {
    list: &'a str,
    job: &'a str,
    pop: &'a str,
}

fn builder(nodes: u64) -> ClusterBuilder {
    Cluster::builder().nodes(nodes).data_groups(1)
}

/// Waits until no element of the list is in flight, and returns the list's length.
pub async fn settled_length(redis: &Redis, list: &str) -> String {
    let records = Interval::prefix([&head_key(list)[..], b"\0popped\0"].concat());
    wait_rows(&redis.native().await, records, 0, 2 * TIMEOUT).await;
    text(&mut redis.client(1).await, &format!("LLEN {list}")).await
}

/// Pushes a job, and returns a connection to `node` that has popped it.
async fn fetch(redis: &Redis, node: u64, case: Fetch<'_>) -> Client {
    let Fetch { list, job, pop } = case;
    let mut worker = redis.client(node).await;
    worker.call(["LPUSH", list, job]).await.unwrap();
    assert!(text(&mut worker, pop).await.contains(job), "{pop}");
    worker
}

fn tag(number: u8) -> String {
    format!("1bfbc086-b020-40cb-af18-c22650d4b3{number:02x}")
}

/// A task as celery-node writes it.
fn task(number: u8) -> String {
    format!(r#"{{"body":"","properties":{{"delivery_tag":"{}","correlationId":"1"}}}}"#, tag(number))
}

/// The connection through which Kombu pops from one queue on node 1.
struct Kombu {
    client: Client,
    queue: String,
}

impl Kombu {
    async fn pop(redis: &Redis, queue: &str, number: u8) -> Self {
        let mut kombu = Self { client: redis.client(1).await, queue: queue.to_owned() };
        text(&mut kombu.client, "PING").await;
        kombu.pop_next(number).await;
        kombu
    }

    async fn pop_next(&mut self, number: u8) {
        text(&mut self.client, &format!("LPUSH {} {}", self.queue, task(number))).await;
        assert!(text(&mut self.client, &format!("BRPOP {} 1", self.queue)).await.contains(&tag(number)));
    }
}

async fn store(redis: &Redis, node: u64, hash: &str, number: u8) -> String {
    // The store must follow the pop by more than the delay of a message between the nodes.
    sleep(Duration::from_secs(1)).await;
    let tag = tag(number);
    pipeline(&mut redis.client(node).await, &format!("MULTI; ZADD index 1 {tag}; HSET {hash} {tag} task; EXEC")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_its_reply_and_leaves_keeps_its_element() {
    let redis = Redis::start(builder(2).set("redis.redeliver", "auto,jobs*")).await;
    // A consumer with `no_ack` stores no tag.
    drop(Kombu::pop(&redis, "celery", 1).await);

    let quitting = "RPUSH jobs-quit a; LPOP jobs-quit; QUIT";
    assert_eq!(pipeline(&mut redis.client(1).await, quitting).await, "1; a; OK");

    let mut netcat = TcpStream::connect(redis.address(1)).unwrap();
    netcat.write_all(b"RPUSH jobs-netcat a\r\nLPOP jobs-netcat\r\n").unwrap();
    netcat.shutdown(Shutdown::Write).unwrap();
    let mut replies = String::new();
    netcat.read_to_string(&mut replies).unwrap();
    assert_eq!(replies, ":1\r\n$1\r\na\r\n");

    for list in ["celery", "jobs-quit", "jobs-netcat"] {
        assert_eq!(settled_length(&redis, list).await, "0", "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_job_of_each_library_returns_after_a_reset_with_the_reply_unread() {
    let redis = Redis::start(builder(1)).await;
    let compact_task = task(1);
    let celery = Fetch { list: "celery", job: &compact_task, pop: "BRPOP celery 1" };
    let fetches = [&FETCHES[..], &[celery]].concat();
    for Fetch { list, job, pop } in &fetches {
        redis.client(1).await.call(["LPUSH", *list, *job]).await.unwrap();
        let mut worker = TcpStream::connect(redis.address(1)).unwrap();
        worker.write_all(format!("{pop}\r\n").as_bytes()).unwrap();
        worker.peek(&mut [0]).unwrap();
    }
    for Fetch { list, .. } in fetches {
        assert_eq!(settled_length(&redis, list).await, "1", "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_returns_only_the_jobs_that_a_worker_may_lack() {
    let redis = Redis::start(builder(1)).await;
    let mut workers = Vec::new();
    for _ in 0..10 {
        workers.push(fetch(&redis, 1, FETCHES[0]).await);
    }
    let _storing = Kombu::pop(&redis, "celery-stored", 1).await;
    store(&redis, 1, "unacked", 1).await;
    let _not_storing = Kombu::pop(&redis, "celery-unread", 2).await;

    // The stop cuts this pipeline short.
    text(&mut redis.client(1).await, "RPUSH rq:queue:cut id").await;
    let mut cut = TcpStream::connect(redis.address(1)).unwrap();
    cut.write_all(b"BLPOP rq:queue:cut 0\r\nBLPOP rq:queue:empty 0\r\n").unwrap();
    cut.peek(&mut [0]).unwrap();

    // This worker has its job for less than a second.
    workers.push(fetch(&redis, 1, FETCHES[4]).await);
    let node = redis.cluster.node(NodeId(1));
    node.terminate(TIMEOUT).await.unwrap();
    node.start_and_wait().await.unwrap();
    redis.wait_serving().await;
    for (list, length) in
        [("queue:default", "0"), ("taskiq", "0"), ("celery-stored", "0"), ("celery-unread", "1"), ("rq:queue:cut", "1")]
    {
        assert_eq!(settled_length(&redis, list).await, length, "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_stopping_node_returns_a_new_job_whose_worker_still_needs_it() {
    let redis = Redis::start(builder(1)).await;
    let node = redis.cluster.node(NodeId(1));
    let mut sidekiq = fetch(&redis, 1, FETCHES[0]).await;
    let mut resque = fetch(&redis, 1, FETCHES[3]).await;
    let celery = Kombu::pop(&redis, "celery", 1).await;
    let working = async {
        let is_closed = async || TcpStream::connect(redis.address(1)).err().ok_or("it accepts connections");
        eventually("the port to close", is_closed).await;
        send(&mut sidekiq, FETCHES[0].pop).await;
        send(&mut resque, "SET resque:worker:1 job").await;
        drop(celery);
    };
    tokio::join!(node.terminate(TIMEOUT), working).0.unwrap();
    node.start_and_wait().await.unwrap();
    redis.wait_serving().await;
    for (list, length) in [("queue:default", "0"), ("resque:queue:mail", "1"), ("celery", "1")] {
        assert_eq!(settled_length(&redis, list).await, length, "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_task_returns_if_its_store_through_another_node_may_have_failed() {
    let redis = Redis::start(builder(3)).await;
    let other = redis.cluster.node(NodeId(2));

    // The node refuses the store.
    let kombu = Kombu::pop(&redis, "celery-refused", 1).await;
    text(&mut redis.client(2).await, "SET string a").await;
    assert!(store(&redis, 2, "string", 1).await.contains("WRONGTYPE"));
    drop(kombu);
    assert_eq!(settled_length(&redis, "celery-refused").await, "1");

    // The store of a worker's second task reaches no node.
    let mut kombu = Kombu::pop(&redis, "celery-lost", 2).await;
    store(&redis, 2, "unacked", 2).await;
    kombu.pop_next(3).await;
    drop(kombu);
    assert_eq!(settled_length(&redis, "celery-lost").await, "1");

    // The node dies. One worker closes at once, one after the restart, and one has stored its task elsewhere.
    let early = Kombu::pop(&redis, "celery-early", 4).await;
    let late = Kombu::pop(&redis, "celery-late", 5).await;
    let stored = Kombu::pop(&redis, "celery-stored", 6).await;
    store(&redis, 3, "unacked", 6).await;
    redis.cluster.lead_all(NodeId(1)).await.unwrap();
    other.kill().unwrap();
    drop((early, stored));
    assert_eq!(settled_length(&redis, "celery-early").await, "1");
    assert_eq!(settled_length(&redis, "celery-stored").await, "0");
    other.start_and_wait().await.unwrap();
    redis.wait_serving().await;
    drop(late);
    assert_eq!(settled_length(&redis, "celery-late").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_task_does_not_return_when_its_connection_breaks() {
    let redis = Redis::start(builder(2)).await;
    let mut kombu = Kombu::pop(&redis, "celery", 1).await;
    store(&redis, 2, "unacked", 1).await;
    text(&mut redis.client(1).await, "CLIENT KILL TYPE normal").await;
    assert!(kombu.client.receive().await.is_err());
    assert_eq!(settled_length(&redis, "celery").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_job_of_each_library_returns_when_its_node_is_killed() {
    let redis = Redis::start(builder(3)).await;
    let mut workers = Vec::new();
    for row in FETCHES {
        workers.push(fetch(&redis, 2, row).await);
    }
    redis.cluster.node(NodeId(2)).kill().unwrap();
    for Fetch { list, .. } in FETCHES {
        assert_eq!(settled_length(&redis, list).await, "1", "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn jobs_in_flight_return_after_an_upgrade_and_after_its_rollback() {
    let redis = Redis::of(builder(1).redis().prepare().unwrap());
    let node = redis.cluster.node(NodeId(1));
    let run = async |binary| {
        node.set_binary(binary);
        node.start_and_wait().await.unwrap();
        redis.wait_serving().await;
    };
    run(Some(released_binary())).await;
    Cli::of(&redis.cluster).json("compat freeze").await;
    for binary in [None, Some(released_binary())] {
        let _interrupted = fetch(&redis, 1, FETCHES[0]).await;
        node.kill().unwrap();
        run(binary).await;
        let mut worker = redis.client(1).await;
        send(&mut worker, "BRPOP queue:default 0").await;
        assert!(reply(&mut worker).await.contains(SIDEKIQ_JOB));
        text(&mut worker, "PING").await;
        assert_eq!(settled_length(&redis, "queue:default").await, "0");
    }
}
