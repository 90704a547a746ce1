//! The test suites of Redis and of three Python libraries, while ranges split, move and merge. `tcl.toml` and
//! `suites.toml` have their expected results.

use std::process::Command;
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::Churn;

use crate::programs::{Process, balancer, confined, program, script};
use crate::redis::{Redis, head_key, text};

/// `splits` lie among the keys that the suite uses in `database`.
async fn run(mut suite: Command, database: u8, splits: &[&str]) {
    let redis = Redis::start(Cluster::builder().data_groups(2)).await;
    let mut client = redis.client(1).await;
    // The first write creates a database.
    for line in [&format!("SELECT {database}"), "SET a 1", "FLUSHDB"] {
        assert_eq!(text(&mut client, line).await, "OK");
    }
    drop(client);
    let keyspace = if database == 0 { "redis".to_owned() } else { format!("redis-{database}") };
    let client = redis.native().await.keyspace(&keyspace).await.unwrap();
    // These keys separate the metadata row of a large collection from its elements.
    let splits: Vec<_> = splits.iter().map(|name| [&head_key(name)[..], &[0]].concat()).collect();
    let churn = Churn { client, groups: redis.cluster.data_groups() }.start_paced(&splits, Duration::from_secs(1));

    suite.arg(balancer::start(&redis, 6379, &[1]).await.to_string());
    Process::start(suite, redis.cluster.dir().join("suite.log")).succeeds(18 * TIMEOUT).await;
    eprintln!("the suite overlapped {} moves", churn.moves());
    churn.finish().await;
}

fn library(name: &str, database: u8, splits: &[&str]) {
    let mut suite = program(name);
    suite.args([script("suite.py"), script("redis/suites.toml")]).arg(name);
    confined(run(suite, database, splits));
}

fn tcl(unit: &str, splits: &[&str]) {
    let mut suite = program("redis-tcl");
    suite.arg(script("tcl.py")).arg(unit);
    confined(run(suite, 0, splits));
}

macro_rules! suites {
    ($($name:ident: $run:expr;)*) => {$(
        #[test]
        #[ignore = "deep tier"]
        fn $name() {
            $run;
        }
    )*};
}

suites! {
    kombu_passes_its_tests_as_root: library("kombu", 0, &["_", "unacked"]);
    redis_py_passes_its_tests_as_root: library("redis-py", 0, &["A", "a"]);
    rq_passes_its_tests_as_root: library("rq", 4, &["rq:", "rq:job:8"]);
    tcl_bitfield_passes_as_root: tcl("bitfield", &["a", "bits"]);
    tcl_bitops_passes_as_root: tcl("bitops", &["a{t}", "str"]);
    tcl_consumer_groups_pass_as_root: tcl("type/stream-cgroups", &["mystream", "x"]);
    tcl_expire_passes_as_root: tcl("expire", &["a", "key2"]);
    tcl_hash_passes_as_root: tcl("type/hash", &["bighash", "myhash"]);
    tcl_hyperloglog_passes_as_root: tcl("hyperloglog", &["a", "hll1{t}"]);
    tcl_incr_passes_as_root: tcl("type/incr", &["a", "n"]);
    tcl_keyspace_passes_as_root: tcl("keyspace", &["foo2", "mykey2"]);
    tcl_list_passes_as_root: tcl("type/list", &["blist1{t}", "mylist"]);
    tcl_list_regressions_pass_as_root: tcl("type/list-3", &["a", "l"]);
    tcl_multi_passes_as_root: tcl("multi", &["a", "foo2"]);
    tcl_protocol_passes_as_root: tcl("protocol", &["a", "n"]);
    tcl_pubsub_passes_as_root: tcl("pubsub", &["a"]);
    tcl_quit_passes_as_root: tcl("quit", &["a"]);
    tcl_scan_passes_as_root: tcl("scan", &["hash", "key:5"]);
    tcl_scripting_passes_as_root: tcl("scripting", &["a", "mykey"]);
    tcl_set_passes_as_root: tcl("type/set", &["myset", "set2{t}"]);
    tcl_sharded_pubsub_passes_as_root: tcl("pubsubshard", &["a"]);
    tcl_sort_passes_as_root: tcl("sort", &["tosort", "weight_5"]);
    tcl_stream_passes_as_root: tcl("type/stream", &["mystream", "s2{t}"]);
    tcl_string_passes_as_root: tcl("type/string", &["bar{t}", "x{t}"]);
    tcl_zset_passes_as_root: tcl("type/zset", &["myzset", "zseta{t}"]);
}
