//! `drover route` and `drover watch` take and print the names of Redis keys.

use super::{Redis, text};
use crate::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn routes_and_watches_use_the_names_of_redis_keys() {
    let redis = Redis::single().await;
    let cli = Cli::of(&redis.cluster);
    let native = redis.native().await;
    let mut client = redis.client(1).await;
    let scoped = |line: &str| format!("{line} --keyspace redis --timeout 1m");
    let route = cli.json(&scoped("route show jobs")).await["route"].take();
    let right = cli.json(&scoped(&format!("route split {} jobs", route["route"]))).await["routes"][1].take();
    assert_eq!([&right["start_in"]["redis_key"], &right["start_in"]["key"]], ["jobs", "jobs\0\x01"]);
    let id = &right["route"];
    let target = if route["group"] == 2 { 3 } else { 2 };
    let move_from = |key| format!("route move {id} --from {key} --to-key k --to-group {target} --max-pause 10s --wait");
    let refusal = cli.run(&scoped(&move_from("a"))).await.err;
    assert!(refusal.contains(&format!(r#""a" is outside route {id}, which holds "jobs" to"#)), "{refusal}");
    cli.text(&scoped(&move_from("jobs"))).await;
    let shown = cli.text(&scoped("route show jobs")).await;
    assert!(shown.contains("the group owns [[redis]jobs, [redis]k) since"), "{shown}");

    let now = async || native.batch_get(vec!["a".into()], None).await.unwrap().read_ts;
    let after = now().await;
    assert_eq!(text(&mut client, &format!("RPUSH jobs {}", "x".repeat(3_000))).await, "1");
    assert_eq!(text(&mut client, "MSET jobs:id 1 other 2").await, "OK");
    assert!(cli.run(&scoped("get other")).await.err.contains("read them with redis-cli"));
    let period = scoped(&format!("--after {after} --until {}", now().await));
    let lines = cli.text(&format!("watch jobs {period}")).await;
    let keys: Vec<&str> = lines.lines().map(|line| line.split('\t').nth(2).unwrap()).collect();
    assert!(matches!(keys[..], ["jobs", element] if element.starts_with("jobs (row ")), "{keys:?}");
    let events = cli.objects(&format!("kv watch --prefix job {period}")).await;
    assert_eq!(events.iter().map(|event| &event["redis_key"]).collect::<Vec<_>>(), ["jobs", "jobs", "jobs:id"]);
    assert_eq!(events[0]["key"], "jobs\0\x01");
}
