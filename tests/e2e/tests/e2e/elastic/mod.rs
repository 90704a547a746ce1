//! Clusters that grow, heal and balance themselves.

mod groups;
mod lifecycle;
mod outages;
mod planner;
mod zones;

use drover_client::{Client, GroupInfo, ReplicaState};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::{eventually, wait_until};

const ACTOR: &str = "test";
/// Timers that let a test see in seconds what takes minutes by default, even on a busy machine.
const QUICK: &[(&str, &str)] =
    &[("interval", "300ms"), ("group_cooldown", "1s"), ("leader_cooldown", "1s"), ("max_pause", "5s")];

async fn set_policy(client: &Client, settings: &[(&str, &str)]) {
    for (name, value) in settings {
        client.set_balance_policy(name, value, ACTOR).await.unwrap();
    }
}

fn nodes_of(group: &GroupInfo) -> Vec<u64> {
    group.replicas.iter().map(|replica| replica.node_id).collect()
}

/// Waits until no replica is changing and the groups satisfy `wanted`. On a timeout, shows what the planner intends.
pub async fn converged(client: &Client, what: &str, wanted: impl Fn(&[GroupInfo]) -> bool) -> Vec<GroupInfo> {
    let groups = wait_until(what, 2 * TIMEOUT, async || {
        let groups = client.groups().await.map_err(|error| error.to_string())?;
        let idle = groups.iter().flat_map(|group| &group.replicas).all(|one| one.state() == ReplicaState::Active);
        if idle && wanted(&groups) { Ok(groups) } else { Err(format!("{groups:?}")) }
    });
    match groups.await {
        Ok(groups) => groups,
        Err(error) => panic!("{error}\n{:#?}", client.balance_plan(None).await),
    }
}

/// The actions of the planner in the audit log.
pub async fn planner_actions(client: &Client) -> Vec<String> {
    let events = client.audit_events(10_000).await.unwrap().into_iter();
    events.filter(|event| event.actor == "drover-planner").map(|event| event.action).collect()
}
