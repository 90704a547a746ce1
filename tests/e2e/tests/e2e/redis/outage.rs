//! What each kind of command gets from a node that cannot serve it.

use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::NodeId;
use futures::future::join_all;

use super::batches::{UNSENT, hold, release};
use super::{Redis, show, text, try_dial};

/// Sends each pipeline on its own connection to node 1, and checks the first words of its replies.
async fn expect(redis: &Redis, cases: &[(&str, &str)]) {
    let dialer = &redis.cluster.dialer();
    let address = &redis.address(1);
    let checks = cases.iter().map(|&(commands, expected)| async move {
        let mut client = eventually("the port", async || try_dial(dialer, address).await).await;
        let replies = match client.pipeline(commands.split(';').map(str::split_whitespace)).await {
            Ok(replies) => replies.iter().map(show).collect(),
            Err(_) => vec!["closed".to_owned()],
        };
        let codes = Vec::from_iter(replies.iter().filter_map(|reply| reply.split(' ').next()));
        assert_eq!(codes.join("; "), expected, "{commands}: {replies:?}");
    });
    join_all(checks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starting_node_answers_loading_but_closes_a_handshake() {
    let redis = Redis::of(Cluster::builder().nodes(2).redis().prepare_without_ids().unwrap());
    let [joiner, absent] = redis.cluster.nodes() else { panic!("there are two nodes") };
    joiner.add_flags(&["--join", &absent.grpc_address()]);
    joiner.start().unwrap();
    let cases = [
        ("PING", "LOADING"),
        ("GET k", "LOADING"),
        ("HELLO 3", "closed"),
        ("AUTH token", "closed"),
        ("INFO", "closed"),
        ("SENTINEL MASTERS", "closed"),
    ];
    expect(&redis, &cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_commands_fail_as_libraries_expect_and_change_nothing() {
    let redis = Redis::start(Cluster::builder().data_groups(1).set("limits.default_deadline_ms", 2_000)).await;
    let client = &mut redis.client(1).await;
    let mut wait_reply = async |line: &str, start: &str| {
        wait_for_match!(line, TIMEOUT, text(client, line).await, reply if reply.starts_with(start));
    };
    for node in [2, 3] {
        redis.cluster.node(NodeId(node)).kill().unwrap();
    }
    wait_reply("PING", "LOADING").await;
    let cases = [
        ("INCR a; GET a", "LOADING; LOADING"),
        ("MULTI; INCR b; EXEC; EXEC", "OK; QUEUED; LOADING; ERR"),
        ("WATCH c", "LOADING"),
        ("BRPOP jobs 0", "LOADING"),
        ("PUBLISH news x", "LOADING"),
        ("SELECT 3; GET a", "OK; LOADING"),
        ("EVAL redis.call('incr','d') 0", "closed"),
        ("SUBSCRIBE news", "closed"),
        ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "nil"),
        ("SENTINEL SENTINELS mymaster", "closed"),
        ("SENTINEL CKQUORUM mymaster", "LOADING"),
    ];
    expect(&redis, &cases).await;
    redis.cluster.start_all(TIMEOUT).await.unwrap();
    wait_reply("EXISTS a b d", "0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn contention_makes_no_library_resend_a_pipeline_that_has_taken_effect() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("limits.default_deadline_ms", 2_000)).await;
    let _first = hold(&redis, UNSENT, "INCR hot").await;
    // `ECHO` separates batches. Deleting an absent key needs no commit, so it is not held.
    let cases = [
        ("INCR hot; ECHO x", "LOADING; x"),
        ("INCR hot; INCR hot", "LOADING; LOADING"),
        ("MULTI; INCR hot; EXEC", "OK; QUEUED; LOADING"),
        ("INCR hot; ECHO x; INCR after", "BUSY; x; 1"),
        ("DEL absent; ECHO x; INCR hot", "0; x; BUSY"),
        ("DEL other; ECHO x; EVAL return(7) 1 hot", "0; x; 7"),
    ];
    tokio::join!(expect(&redis, &cases), async {
        tokio::time::sleep(std::time::Duration::from_secs(4)).await;
        release(&redis);
    });
}
