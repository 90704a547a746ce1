//! `drover recover` on the directories of real nodes.

mod keyspaces;
mod phases;
mod runbook;
mod snapshots;
mod survivors;

use drover_client::NodeId;
use drover_recovery::Plan;
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};

use crate::cli::Cli;

/// At least three nodes with configured ids, and groups 1 to 3 on the given ones. Groups 2 and 3 split the keys at `n`.
pub fn layout(replicas: [&[i64]; 3]) -> ClusterBuilder {
    let group = |(id, nodes): (i64, &[i64])| format!("id = {id}\nreplicas = {nodes:?}").parse::<toml::Table>().unwrap();
    let groups: Vec<_> = (1..).zip(replicas).map(group).collect();
    let nodes = replicas.concat().into_iter().fold(3, i64::max).cast_unsigned();
    let builder = Cluster::builder().nodes(nodes).data_groups(2);
    (1..=nodes).fold(builder, |builder, node| builder.set_on(NodeId(node), "bootstrap.groups", groups.clone()))
}

/// Inspects the survivors and writes the plan.
pub async fn plan(cluster: &Cluster, survivors: &[u64]) -> Plan {
    plan_with(cluster, survivors, "--accept-empty").await
}

/// Like [`plan`], with these options of `recover plan`.
pub async fn plan_with(cluster: &Cluster, survivors: &[u64], options: &str) -> Plan {
    let cli = Cli::of(cluster);
    let dir = cluster.dir().display();
    let mut line = format!("recover plan {options} -o {dir}/plan.json");
    for id in survivors {
        assert_eq!(
            cli.json(&format!("recover inspect --data {dir}/node-{id} -o {dir}/{id}.inspect")).await["node"],
            *id
        );
        line += &format!(" {dir}/{id}.inspect");
    }
    Plan::decode(cli.json(&line).await.to_string().as_bytes()).unwrap()
}

fn apply_line(cluster: &Cluster, node: NodeId) -> String {
    format!("recover apply {0}/plan.json --data {0}/node-{node} --accept-data-loss", cluster.dir().display())
}

/// Applies the plan on all survivors, updates their configurations and starts them.
pub async fn apply_and_start(cluster: &Cluster, plan: &Plan) {
    let nodes = || plan.survivors.iter().map(|survivor| cluster.node(survivor.node));
    for node in nodes() {
        let applied = Cli::of(cluster).json(&apply_line(cluster, node.id())).await;
        let mut config: toml::Table = std::fs::read_to_string(node.config_path()).unwrap().parse().unwrap();
        config["cluster"]["id"] = applied["cluster_id"].as_str().unwrap().into();
        std::fs::write(node.config_path(), config.to_string()).unwrap();
        node.start().unwrap();
    }
    for node in nodes() {
        node.wait_ready(TIMEOUT).await.unwrap();
    }
}

/// Accepts the damage in a keyspace that the recovery has detached.
pub async fn attach(cluster: &Cluster, keyspace: &str) {
    let cli = Cli::of(cluster);
    assert!(cli.text(&format!("keyspace status {keyspace} --timeout 1m")).await.contains("detached"));
    cli.text(&format!("keyspace attach {keyspace} --timeout 1m")).await;
}
