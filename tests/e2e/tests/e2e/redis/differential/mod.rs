//! Sends the same random commands to Drover and to Valkey, and compares the replies and the values that they leave.
//!
//! Drover follows Redis 7.0, and Valkey has since changed some replies. So Redis 7.0 gets the commands too, and each
//! reply must equal Valkey's or Redis's. A run continues after a difference, and reports the shortest example for each
//! command. `PROPTEST_RNG_SEED` selects other commands.

mod equal;
mod fresh;
mod generate;
mod ranks;
mod servers;

use drover_testkit::Cluster;
use generate::Generator;
use servers::Servers;

use super::{Redis, head_key};
use crate::size::seed;

/// Stored keys that separate these metadata rows from their elements.
fn splits() -> [Vec<u8>; 5] {
    ["h1", "l1", "t1", "x1", "z1"].map(|name| [&head_key(name)[..], b"\0"].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn random_commands_get_the_same_replies_as_from_valkey() {
    let drover = Redis::single().await;
    let churn = drover.churn().await;
    for (key, group) in splits().iter().zip(churn.groups.iter().cycle()) {
        churn.place(key, *group).await.unwrap();
    }
    let mut servers = Servers::start(&drover).await;
    servers.run(&mut Generator::new(seed()), 400).await;
    servers.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn random_commands_cause_the_same_notifications_as_in_valkey() {
    for (rule, pipelines) in [("$command", 1_500), ("$group-command", 300), ("$string-mix", 300)] {
        let drover = Redis::single().await;
        let mut servers = Servers::start(&drover).await;
        let mut generator = Generator::new(seed());
        generator.rule = rule;
        servers.subscribe(&drover).await;
        servers.run(&mut generator, pipelines).await;
        servers.finish().await;
    }
}

async fn compare_rule(rule: &'static str) {
    let drover = Redis::single().await;
    let mut servers = Servers::start(&drover).await;
    let mut generator = Generator::new(seed());
    generator.rule = rule;
    servers.run(&mut generator, 400).await;
    servers.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_groups_get_the_same_replies_as_from_valkey() {
    compare_rule("$group-command").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bitmaps_hyperloglogs_and_sorts_get_the_same_replies_as_from_valkey() {
    compare_rule("$string-mix").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn bulk_commands_get_the_same_replies_as_from_valkey() {
    let drover = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 3_000)).await;
    let mut servers = Servers::start(&drover).await;
    let mut generator = Generator::new(seed());
    generator.has_bulk = true;
    servers.run(&mut generator, 400).await;
    servers.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn random_commands_get_the_same_replies_as_from_valkey_while_ranges_move() {
    let drover = Redis::start(Cluster::builder().nodes(3).data_groups(3)).await;
    let mut servers = Servers::start(&drover).await;
    let mut generator = Generator::new(!seed());
    let churning = drover.churn().await.start(&splits());
    servers.run(&mut generator, 3_000).await;
    // One more round makes sure that commands meet splits, moves and merges on any machine.
    let finished = tokio::spawn(churning.finish());
    while !finished.is_finished() {
        servers.run(&mut generator, 10).await;
    }
    servers.finish().await;
    finished.await.unwrap();
}
