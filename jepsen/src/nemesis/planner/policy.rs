//! The balance policies of a run, and the planner's start and end.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use drover_client::Client;
use drover_wire::proto::v1::group_replica::State;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{ACTOR, POLL_INTERVAL, assist_jobs};
use crate::cluster::READY_TIMEOUT;

type Policy = &'static [(&'static str, &'static str)];

const AGGRESSIVE: Policy = &[
    ("interval", "250ms"),
    ("dead_after", "1s"),
    ("merge_after", "1s"),
    ("join_timeout", "45s"),
    ("group_cooldown", "0s"),
    ("leader_cooldown", "1s"),
    ("moves", "2"),
    // Bounds the number of groups.
    ("max_replicas_per_node", "5"),
    ("mode", "full"),
];
pub(super) const SPLIT: Policy = &[("group_bytes", "16KiB"), ("group_load", "5")];
pub(super) const SPLIT_BY_SIZE: Policy = &[("group_bytes", "16KiB")];
pub(super) const MERGE: Policy = &[("group_bytes", "1TiB"), ("group_load", "1000000")];
/// With [`MERGE`], leaves the planner nothing to do but finish its work and restore the replica counts.
const FINISH: Policy = &[("dead_after", "1h"), ("merge_after", "1h"), ("leader_cooldown", "1h")];

/// Prefixes of rows that give two routes a place to split under any workload. Accounts lie below the first, and the
/// keys of most workloads lie above each.
const BALLAST: [&str; 2] = ["bb/ballast", "i/ballast"];
const BALLAST_ROWS: usize = 32;
const BALLAST_ROW_BYTES: usize = 8 << 10;

/// Writes the ballast and turns the planner on.
///
/// # Errors
/// If the cluster does not respond.
pub async fn prepare_planner(client: &Client, seed: u64) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    for prefix in BALLAST {
        for row in 0..BALLAST_ROWS {
            let mut value = vec![0; BALLAST_ROW_BYTES];
            rng.fill_bytes(&mut value);
            let key = format!("{prefix}/{row:02}");
            client.with_deadline(READY_TIMEOUT).put(key, value).await.context("writing the ballast")?;
        }
    }
    set(client, AGGRESSIVE).await
}

/// Lets the planner replace failed replicas, and do nothing else.
///
/// # Errors
/// If the cluster does not respond.
pub async fn start_repairs(client: &Client) -> Result<()> {
    set(client, &[("interval", "500ms"), ("mode", "repair")]).await
}

/// Lets the planner finish its work in a healed cluster, and turns it off.
///
/// # Errors
/// If a group stays unfinished, or a node keeps a replica that the catalog does not list.
pub async fn stop_planner(client: &Client) -> Result<()> {
    set(client, MERGE).await?;
    // The planner may start one more change before it is off.
    for policy in [FINISH, &[("mode", "off")]] {
        set(client, policy).await?;
        retry(|| check_finished(client)).await.context("the planner did not finish after healing")?;
    }
    Ok(())
}

async fn check_finished(client: &Client) -> Result<()> {
    assist_jobs(client).await;
    let mut listed = BTreeSet::new();
    for group in client.groups().await? {
        let is_whole = group.replicas.iter().map(|replica| replica.state()).eq([State::Active; 3]);
        ensure!(is_whole && !group.creating && !group.retiring, "{group:?}");
        listed.extend(group.replicas.iter().map(|replica| (replica.node_id, group.group_id)));
    }
    let nodes = client.status().await?.nodes;
    let held: BTreeSet<_> =
        nodes.iter().flat_map(|node| node.replicas.iter().map(|replica| (node.node_id, replica.group_id))).collect();
    ensure!(held == listed, "the nodes and the catalog differ in these (node, group) pairs: {:?}", &held ^ &listed);
    Ok(())
}

pub(super) async fn set(client: &Client, policy: Policy) -> Result<()> {
    for (name, value) in policy {
        let set = || async { Ok(client.set_balance_policy(name, value, ACTOR).await.map(drop)?) };
        retry(set).await.with_context(|| format!("setting {name} to {value}"))?;
    }
    Ok(())
}

async fn retry<F: Future<Output = Result<()>>>(attempt: impl Fn() -> F) -> Result<()> {
    let until = Instant::now() + READY_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}
