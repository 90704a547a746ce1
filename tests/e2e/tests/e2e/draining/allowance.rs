//! A full Redis database admits a bounded amount from any producer, and still admits the retries of taken jobs.

use std::time::Duration;

use drover_resp::Client;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::{eventually, wait_until};
use drover_testkit::{Cluster, wait_for_match};
use drover_types::{Interval, NodeId};

use crate::port::wait_rows;
use crate::redis::batches::{assert_waits, reply, send};
use crate::redis::{Redis, dial, pipeline, text};
use crate::upgrade::{OWN_VERSION, cluster_version};

const JOB_BYTES: usize = 200_000;

async fn connect(cluster: &Cluster, node: usize) -> Client {
    dial(&cluster.dialer(), &cluster.node(NodeId(node as u64)).redis_address()).await
}

fn job(number: usize, bytes: usize) -> String {
    format!(r#"{{"args":"{}","jid":"a{number:023}","enqueued_at":1,"retry_count":0}}"#, "x".repeat(bytes))
}

/// Sets a quota that any data exceeds, and waits until every node knows.
pub(super) async fn exceed_quota(cluster: &Cluster) {
    let client = cluster.client().await.unwrap();
    cluster_version(&client, OWN_VERSION).await;
    client.set_keyspace_quota("redis", Some(1), "test").await.unwrap();
    for node in 1..=cluster.nodes().len() {
        let push = async || match text(&mut connect(cluster, node).await, "LPUSH probe x").await {
            reply if reply.starts_with("OOM") => Ok(()),
            reply => Err(reply),
        };
        wait_until("the quota to be exceeded", 3 * TIMEOUT, push).await.unwrap();
    }
}

/// Imitates workers on new connections to every node, until each kind of write is refused.
pub(super) async fn use_up_allowance(cluster: &Cluster) {
    let mut number = 0;
    for node in 1..=cluster.nodes().len() {
        for unit in [
            "SETEX key# 3600 JOB",
            "ZADD flood 1 JOB",
            "RPUSH pushed JOB",
            "SETEX celery-task-meta-flood# 3600 JOB",
            "MULTI; SET tiny 1; DEL tiny; RPUSH pushed JOB; EXEC",
            "MULTI; RPUSH tiny 1; LPOP tiny; RPUSH pushed JOB; EXEC",
        ] {
            loop {
                let unit = unit.replace('#', &number.to_string()).replace("JOB", &job(1_000 + number, JOB_BYTES));
                if pipeline(&mut connect(cluster, node).await, &unit).await.contains("OOM") {
                    break;
                }
                number += 1;
                assert!(number * JOB_BYTES < 8 << 20, "{unit:.60}");
            }
        }
    }
}

/// Imitates Sidekiq's retries until one waits for space, and returns its connection.
pub(super) async fn use_up_retries(cluster: &Cluster) -> Client {
    let mut client = connect(cluster, 1).await;
    let mut observer = connect(cluster, 1).await;
    let list = format!("CLIENT LIST ID {}", text(&mut client, "CLIENT ID").await);
    for number in 1..10 {
        send(&mut client, &format!("RPUSH queue:flood {}", job(2_000 + number, JOB_BYTES))).await;
        let is_waiting = async || match text(&mut observer, "LLEN queue:flood").await {
            length if length == number.to_string() => Ok(false),
            length => text(&mut observer, &list).await.contains("flags=b").then_some(true).ok_or(length),
        };
        if eventually("the retry to end or wait", is_waiting).await {
            assert!(number > 5, "producers have spent the retries' part of the allowance");
            return client;
        }
        assert_eq!(reply(&mut client).await, number.to_string());
    }
    panic!("retries exceed their part of the allowance");
}

/// Imitates Celery's events until they get the error that its worker survives.
pub(super) async fn use_up_heartbeats(cluster: &Cluster) {
    let mut client = connect(cluster, 1).await;
    for _ in 0..10 {
        let reply = text(&mut client, &format!("PUBLISH celeryev {}", "x".repeat(JOB_BYTES))).await;
        if reply != "0" {
            assert!(reply.starts_with("LOADING the database is full"), "{reply}");
            return;
        }
    }
    panic!("events exceed their part of the allowance");
}

/// Retries a job of the stream `s` until pops stop, and returns how often.
pub(super) async fn grow_until_pops_stop(cluster: &Cluster) -> usize {
    let job = job(1, JOB_BYTES);
    expect(cluster, 1, &format!("XGROUP CREATE s g 0 MKSTREAM; XADD s 1-1 job {job}"), "OK; 1-1").await;
    exceed_quota(cluster).await;
    let mut client = connect(cluster, 1).await;
    let mut retries = 0;
    while !text(&mut client, "XREADGROUP GROUP g c STREAMS s >").await.starts_with("OOM") {
        expect(cluster, 1, &format!("XADD s 1-* job {job}"), "1-").await;
        retries += 1;
        assert!(retries < 300);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    retries
}

async fn expect(cluster: &Cluster, node: usize, unit: &str, expected: &str) {
    let reply = pipeline(&mut connect(cluster, node).await, unit).await;
    assert!(reply.starts_with(expected), "{unit:.60}: {reply:.200}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_job_returns_through_any_node_after_producers_have_used_up_the_allowance() {
    let redis = Redis::start(Cluster::builder().data_groups(1)).await;
    let cluster = &redis.cluster;
    let [a, b, c] = [1, 2, 3].map(|number| job(number, JOB_BYTES));
    expect(cluster, 1, &format!("RPUSH q {a} {b} {c} plain plain; HSET worker beat 1; LPOP q"), "5; 1; {").await;
    // A connection saves up no credit while there is space.
    let mut old = redis.client(1).await;
    pipeline(&mut old, &["RPUSH old x; LPOP old; SET k v; DEL k"; 400].join(";")).await;
    exceed_quota(cluster).await;
    assert!(text(&mut old, &format!("LPUSH old {}", job(4, JOB_BYTES))).await.starts_with("OOM"));
    use_up_allowance(cluster).await;
    for (node, unit, expected) in [
        (2, "HSET worker beat 2; HSET worker other 1", "0; OOM"),
        (2, "SADD rq:workers new", "1"),
        // The job that was taken before the quota fails, and its credit pays once.
        (2, &format!("ZADD retry 1 {a}; ZADD copy 1 {a}"), "1; OOM"),
        (2, &format!("ZREM retry {a}"), "1"),
        (3, &format!("RPUSH q {a}"), "5"),
        // A stopping worker returns the jobs that it took through two nodes.
        (1, "LPOP q", &b),
        (2, "LPOP q", &c),
        (3, &format!("RPUSH q {b} {c}"), "5"),
        // A job without an id returns on its connection.
        (1, "LPOP q; RPUSH q plain", "plain; 5"),
        (1, "RPUSH q new", "OOM"),
        (1, "MULTI; DEL q; RPUSH other plain; EXEC", "OK; QUEUED; QUEUED; [1, 1]"),
    ] {
        expect(cluster, node, unit, expected).await;
    }
    let mut client = redis.client(1).await;
    let mut loaded = 0;
    while !text(&mut client, &format!("SCRIPT LOAD return'{}'", job(loaded, JOB_BYTES))).await.starts_with("OOM") {
        loaded += 1;
        assert!(loaded < 5);
    }
    assert!(loaded > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_earns_only_the_bytes_that_have_left_the_database() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let cluster = &redis.cluster;
    let [job, other] = ["j", "o"].map(|byte| byte.repeat(JOB_BYTES));
    let lists = format!("RPUSH ring {job}; RPUSH q {job} {job} {job}");
    expect(cluster, 1, &format!("{lists}; XGROUP CREATE s g 0 MKSTREAM; XADD s 1-1 job {job}"), "1; 3; OK; 1-1").await;
    let mut early = redis.client(1).await;
    let named = self::job(1, JOB_BYTES);
    text(&mut early, &format!("RPUSH ids {named}")).await;
    text(&mut early, "RPOPLPUSH ring ring").await;
    exceed_quota(cluster).await;
    use_up_allowance(cluster).await;
    assert!(text(&mut early, &format!("RPUSH new {other}")).await.starts_with("OOM"));
    for (takes, is_paid) in [
        ("RPOPLPUSH ring ring".to_owned(), false),
        (vec!["RPOPLPUSH ring ring"; 60].join(";"), false),
        ("EVAL redis.call('rpush','ring',redis.call('lpop','ring')) 0".to_owned(), false),
        ("MULTI; COPY ring copy; LPOP ring; RENAME copy ring; EXEC".to_owned(), false),
        (format!("LPOP ring; RPUSH ring {job}"), false),
        ("XREADGROUP GROUP g c STREAMS s >".to_owned(), false),
        // The last pop also removes its list.
        ("LPOP q".to_owned(), true),
        (format!("LMOVE q active LEFT LEFT; LREM active 1 {job}"), true),
        ("LPOP q".to_owned(), true),
    ] {
        let mut client = redis.client(1).await;
        assert!(!pipeline(&mut client, &takes).await.contains("OOM"), "{takes:.60}");
        let reply = text(&mut client, &format!("RPUSH new {other}")).await;
        assert_eq!(!reply.starts_with("OOM"), is_paid, "{takes:.60}: {reply}");
    }
    // A job with an id pays for its return, but only once however often it moves.
    for is_paid in [true, false] {
        let reply =
            pipeline(&mut redis.client(1).await, &format!("RPOPLPUSH ids ids; RPUSH new {named} {named}")).await;
        assert_eq!(!reply.contains("OOM"), is_paid);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_worker_reserves_large_jobs_in_a_sorted_set_but_copies_none() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let cluster = &redis.cluster;
    for number in 1..=11 {
        expect(cluster, 1, &format!("RPUSH q {}", job(number, JOB_BYTES)), &number.to_string()).await;
    }
    exceed_quota(cluster).await;
    use_up_allowance(cluster).await;
    // Together, these exceed the workers' pool.
    for _ in 0..10 {
        expect(cluster, 1, "EVAL return(redis.call('zadd','reserved',1,redis.call('lpop','q'))) 0", "1").await;
    }
    let copy = "EVAL return(redis.call('zadd','reserved',1,redis.call('lpop','q'):rep(9))) 0";
    expect(cluster, 1, copy, "OOM").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_worker_that_grows_its_database_is_stopped_between_jobs() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let cluster = &redis.cluster;
    let job = job(1, JOB_BYTES);
    let mut client = redis.client(1).await;
    let retries = grow_until_pops_stop(cluster).await;
    assert!(retries * JOB_BYTES > 8 << 20, "{retries}");
    // A read that may block waits for space instead.
    let block = |ms| format!("XREADGROUP GROUP g c BLOCK {ms} STREAMS s >");
    assert!(text(&mut client, &block(300)).await.starts_with("LOADING the database is full"));
    send(&mut client, &block(0)).await;
    assert_waits(&mut client).await;
    expect(cluster, 1, "XTRIM s MAXLEN 1", &retries.to_string()).await;
    assert!(reply(&mut client).await.contains(&job));
}

async fn wait_stored_credits(redis: &Redis, expected: u64) {
    let native = redis.native().await;
    wait_rows(&native, Interval::prefix("\0\0j"), expected, TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn credit_outlasts_a_restart_and_a_rollback_and_needs_no_id() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let cluster = &redis.cluster;
    let [a, b] = [1, 2].map(|number| job(number, JOB_BYTES));
    let others: String = (0..100).map(|number| format!(" {number}")).collect();
    expect(cluster, 1, &format!("RPUSH q {a} {b} plain plain{others}; LPOP q"), "104; {").await;
    exceed_quota(cluster).await;
    wait_stored_credits(&redis, 1).await;
    expect(cluster, 1, "LPOP q 3", "[{").await;
    cluster.node(NodeId(1)).restart().unwrap();
    redis.wait_serving().await;
    use_up_allowance(cluster).await;
    for (unit, expected) in [
        (format!("RPUSH back {a} {a} {a} {a} {a} {a} {a} {a} {a} {a}").as_str(), "OOM"),
        (&format!("ZADD retry 1 {a}"), "1"),
        (&format!("ZADD retry 1 {b}"), "1"),
        ("RPUSH back plain; RPUSH back plain; RPUSH back plain", "1; 2; OOM"),
        ("LPOP q 100", "[0, 1"),
    ] {
        expect(cluster, 1, unit, expected).await;
    }
    // The node keeps its latest rows, and those from before its restart expire.
    wait_stored_credits(&redis, 64 + 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_completion_that_does_not_fit_waits_for_space_with_the_commands_behind_it() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let cluster = &redis.cluster;
    let worker = &mut redis.client(1).await;
    text(worker, "RPUSH q:active 1 2").await;
    exceed_quota(cluster).await;
    use_up_allowance(cluster).await;
    let script = "return{redis.call('lrem','q:active',1,1),redis.call('rpush','results',unpack(ARGV))}";
    let commands =
        format!("LLEN q:active; EVAL {script} 0 {}; LPOP q:active", vec!["x".repeat(JOB_BYTES); 9].join(" "));
    for command in commands.split(';') {
        send(worker, command).await;
    }
    assert_eq!(reply(worker).await, "2");
    assert!(tokio::time::timeout(Duration::from_secs(1), worker.receive()).await.is_err());
    cluster.client().await.unwrap().set_keyspace_quota("redis", None, "test").await.unwrap();
    assert_eq!([reply(worker).await, reply(worker).await], ["[1, 9]", "2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_without_credit_waits_for_space_even_after_its_client_has_left() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let cluster = &redis.cluster;
    let job = job(1, 10);
    expect(cluster, 1, "RPUSH q x", "1").await;
    exceed_quota(cluster).await;
    use_up_allowance(cluster).await;
    use_up_heartbeats(cluster).await;
    let mut waiting = use_up_retries(cluster).await;
    let mut observer = redis.client(1).await;
    let mut wait_for = async |command: &str, expected: &str| {
        wait_for_match!(command, TIMEOUT, text(&mut observer, command).await, reply if reply.contains(expected));
    };
    let dramatiq = r#"EVAL redis.call('hset','d.msgs',1,ARGV[1]) 0 {"retries":1,"traceback":""}"#;
    for (unit, later) in [
        ("ZADD retry 1 JOB", "LPOP q"),
        ("RPUSH queue:a JOB", "RPUSH queue:b JOB"),
        ("RPUSH queue:c JOB; RPUSH q late", "RPUSH q later"),
        ("MULTI; ZADD dead 1 JOB; EXEC", "LPOP q"),
        (dramatiq, "LPOP q"),
    ] {
        let mut worker = redis.client(1).await;
        let id = text(&mut worker, "CLIENT ID").await;
        for command in unit.replace("JOB", &job).split(';') {
            send(&mut worker, command).await;
        }
        wait_for(&format!("CLIENT LIST ID {id}"), "b db=").await;
        send(&mut worker, &later.replace("JOB", &job)).await;
    }
    expect(cluster, 1, &format!("ZADD schedule 1 {job}"), "OOM").await;
    expect(cluster, 1, r#"LPUSH queue:a {"jid":"1","enqueued_at":1}"#, "OOM").await;
    let stored = "EXISTS retry queue:a queue:b queue:c dead d.msgs";
    expect(cluster, 1, stored, "0").await;
    cluster.client().await.unwrap().set_keyspace_quota("redis", None, "test").await.unwrap();
    assert!(reply(&mut waiting).await.parse::<usize>().is_ok());
    wait_for(stored, "6").await;
    expect(cluster, 1, "LLEN q", "1").await;
}
