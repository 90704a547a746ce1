//! Scripts on a cluster: their sources, their atomicity and their role.

use drover_resp::Client;
use drover_testkit::Cluster;
use drover_testkit::wait::eventually;

use super::{Redis, show, text};
use crate::cli::Cli;

async fn eval(client: &mut Client, script: &str) -> String {
    show(&client.call(["EVAL", script, "0"]).await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_script_runs_atomically_on_every_node_until_it_is_flushed() {
    let redis = Redis::start(Cluster::builder().nodes(3)).await;
    let mut first = redis.client(1).await;
    let script = "local n = (redis.call('get', 'n') or 0) + 1 redis.call('set', 'n', n) return n";
    let name = show(&first.call(["SCRIPT", "LOAD", script]).await.unwrap());
    assert_eq!(text(&mut first, "FLUSHALL").await, "OK");

    // The key is undeclared, so only validation keeps the runs apart.
    let run = format!("EVALSHA {name} 0");
    let count = async |node| {
        let mut client = redis.client(node).await;
        let mut seen = Vec::<u32>::new();
        while seen.len() < 10 {
            match client.call(run.split(' ')).await {
                Ok(reply) => seen.push(show(&reply).parse().unwrap_or_else(|_| panic!("{reply:?}"))),
                // A script that conflicts until its deadline closes the connection.
                Err(_) => client = redis.client(node).await,
            }
        }
        seen
    };
    let mut seen = futures::future::join_all([1, 2, 2, 3].map(count)).await.concat();
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter(1..=40));

    assert_eq!(text(&mut first, "SELECT 1").await, "OK");
    assert_eq!(text(&mut first, &run).await, "1");
    assert!(text(&mut first, &format!("EVALSHA_RO {name} 0")).await.contains("read-only scripts"));
    assert_eq!(text(&mut first, "SCRIPT FLUSH").await, "OK");
    assert!(text(&mut first, &run).await.starts_with("NOSCRIPT"));
    let forgotten = || async {
        let found = text(&mut redis.client(2).await, &format!("SCRIPT EXISTS {name}")).await;
        if found == "[0]" { Ok(()) } else { Err(found) }
    };
    eventually("node 2 forgets the script", forgotten).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_keeps_its_writes_after_its_own_error_but_not_after_a_limit() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("lua.time_limit_ms", "1s")).await;
    let mut client = redis.client(1).await;
    let mut other = redis.client(1).await;
    assert!(eval(&mut client, "redis.call('set', 'k', 1) redis.call('lpop', 'k')").await.starts_with("WRONGTYPE"));
    for (body, why) in [
        // On a busy machine, the limit on elapsed time comes before that on CPU time.
        ("while true do end", "do less in one call"),
        ("string.rep('a', 5e8)", "memory"),
        ("redis.pcall('set', string.rep('a', 1e5), 1)", "key"),
        ("redis.pcall('geopos', 'b')", "geospatial"),
        ("redis.pcall('select', 1)", "not allowed"),
    ] {
        let script = format!("redis.call('set', 'k', 2) pcall(function() {body} end)");
        let (error, meanwhile) = tokio::join!(eval(&mut client, &script), eval(&mut other, "return 7"));
        assert!(error.contains(why), "{body}: {error}");
        assert_eq!([meanwhile, text(&mut client, "GET k").await], ["7", "1"], "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_need_their_role_and_the_grants_of_each_command() {
    let redis = Redis::start(Cluster::builder().nodes(1).with_tls()).await;
    let cli = Cli::of(&redis.cluster);
    let mut client = redis.client(1).await;
    cli.text("role create jobs --keyspace redis --read jobs: --write jobs:").await;
    cli.text("user create worker --role jobs").await;
    let token = cli.run("token create worker").await.out;
    assert_eq!(text(&mut client, &format!("AUTH {token}")).await, "OK");
    for line in ["EVAL return 0", "EVAL_RO return 0", "EVALSHA a 0", "EVALSHA_RO a 0", "SCRIPT FLUSH"] {
        let error = text(&mut client, line).await;
        assert!(error.starts_with("NOPERM") && error.contains("role redis-scripts"), "{line}: {error}");
    }

    cli.text("role create redis-scripts").await;
    cli.text("user grant worker redis-scripts").await;
    let name = text(&mut client, "SCRIPT LOAD return(redis.call(unpack(ARGV)))").await;
    assert_eq!(text(&mut client, &format!("EVALSHA {name} 0 incr jobs:1")).await, "1");
    for command in ["get other", "set other 1", "keys *"] {
        assert!(text(&mut client, &format!("EVALSHA {name} 0 {command}")).await.starts_with("NOPERM"), "{command}");
    }
    assert_eq!(text(&mut client, "SCRIPT FLUSH").await, "OK");
}
