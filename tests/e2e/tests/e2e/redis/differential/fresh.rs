//! The values that a server makes for each command must not reveal that commands share a batch.

use std::collections::BTreeSet;

use drover_resp::{Client, Reply};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::valkey::ReferenceValkey;
use drover_types::GroupId;
use futures::future::join_all;

use crate::redis::{Redis, show, text};

/// The usual sliding-window limiter, with a limit of 20.
const LIMITER: &str = "local t = redis.call('time') local now = t[1] * 1e6 + t[2] \
                       if redis.call('zcard', KEYS[1]) >= 20 then return 0 end \
                       redis.call('zadd', KEYS[1], now, now) return 1";
/// Appends its time to a list.
const LOG_TIME: &str = "local t = redis.call('time') return redis.call('rpush', KEYS[1], t[1] * 1e6 + t[2])";

/// Sends `command` 300 times, shared among `clients`, each of which pipelines its part.
async fn send_all(clients: &mut [Client], command: &[&str]) -> Vec<Reply> {
    let each = 300 / clients.len();
    let replies = join_all(clients.iter_mut().map(|client| client.pipeline(vec![command; each]))).await;
    replies.into_iter().flat_map(Result::unwrap).collect()
}

async fn assert_times_ascend(client: &mut Client, key: &str, count: usize) {
    let times = text(client, &format!("LRANGE {key} 0 -1")).await;
    let times: Vec<u64> = times.trim_matches(['[', ']']).split(", ").map(|time| time.parse().unwrap()).collect();
    assert!(times.len() == count && times.is_sorted_by(|a, b| a < b), "{times:?}");
}

async fn check(clients: &mut [Client]) {
    text(&mut clients[0], "DEL limit times").await;
    let admitted = send_all(clients, &["EVAL", LIMITER, "1", "limit"]).await;
    assert_eq!(admitted.iter().filter(|reply| show(reply) == "1").count(), 20);
    send_all(clients, &["EVAL", LOG_TIME, "1", "times"]).await;
    assert_times_ascend(&mut clients[0], "times", 300).await;
    let random = ["EVAL", "return math.random(2^30) .. ' ' .. math.random(2^30)", "1", "key"];
    for command in [&random[..], &["XADD", "stream", "*", "field", "value"]] {
        let distinct: BTreeSet<_> = send_all(clients, command).await.iter().map(show).collect();
        assert_eq!(distinct.len(), 300, "{command:?}");
    }
    let frozen = "local first = redis.call('time') for _ = 1, 999 do redis.call('ping') end \
                  return redis.call('time')[2] - first[2]";
    assert_eq!(show(&clients[0].call(["EVAL", frozen, "0"]).await.unwrap()), "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_and_concurrent_commands_get_their_own_values_as_in_valkey() {
    let (drover, valkey) = tokio::join!(Redis::start(Cluster::builder().data_groups(1)), ReferenceValkey::start(&[]));
    let valkey = valkey.unwrap();
    for count in [1, 30] {
        check(&mut join_all((0..count).map(async |_| Client::connect(valkey.address()).await.unwrap())).await).await;
        let mut clients = join_all((0..count).map(|index| drover.client(1 + index % 3))).await;
        check(&mut clients).await;
        // A client may also ask for the time first, and then use it as an id.
        let times: BTreeSet<_> = send_all(&mut clients, &["TIME"]).await.iter().map(show).collect();
        assert_eq!(times.len(), 300);
    }
}

/// After a failover, the oracle's milliseconds stand still for a while.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn times_ascend_across_a_failover_of_the_oracle() {
    let drover = Redis::start(Cluster::builder().data_groups(1)).await;
    let [oracle, writer] = drover.cluster.spread_leaders([1, 2].map(GroupId)).await.unwrap();
    let survivors = [writer.0, 6 - oracle.0 - writer.0];
    let mut clients = join_all(survivors.repeat(5).into_iter().map(|node| drover.client(node))).await;
    for round in 0..10 {
        if round == 2 {
            drover.cluster.node(oracle).kill().unwrap();
            drover.cluster.leader_after(oracle, GroupId(1), TIMEOUT).await.unwrap();
        }
        send_all(&mut clients, &["EVAL", LOG_TIME, "1", "times"]).await;
    }
    assert_times_ascend(&mut clients[0], "times", 3_000).await;
}
