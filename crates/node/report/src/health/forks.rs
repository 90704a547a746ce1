//! Reports groups that have two timelines, and the restored nodes that cause them.

use drover_wire::proto::v1::{Fork, NodeStatus};

use super::{Problem, ProblemKind};

pub fn problems(node: &NodeStatus) -> impl Iterator<Item = Problem> {
    let outdated = node.is_outdated.then(|| Problem {
        kind: ProblemKind::NodeOutdated,
        message: format!("node {} has served from an older copy of its disk, so writes may be lost", node.node_id),
        fix: "keep it running: it gives up its replicas by itself once each of its groups has a majority without it"
            .to_owned(),
    });
    node.forks.iter().map(|one| fork(node.node_id, one)).chain(outdated)
}

fn fork(node: u64, Fork { group_id, evidence, is_set_aside }: &Fork) -> Problem {
    let (message, fix) = match is_set_aside {
        true => (
            format!("node {node} keeps a replica of group {group_id} with writes that the cluster may have lost: {evidence}"),
            format!(
                "on node {node}, run `drover recover export --data DIR --to COPY`, start the copy with `drover server \
                 --data COPY --listen ADDR`, and read it with `drover dump --endpoints ADDR --format jsonl`. Each other \
                 keyspace needs its own dump, with --keyspace. Write back what you need, keep the copy, and then run \
                 `drover recover release --data DIR --accept-data-loss`"
            ),
        ),
        false => (
            format!("the replica of group {group_id} on node {node} refuses a node with another history: {evidence}"),
            "start the voters that are down, so that a majority decides. If none forms, docs/operating/forks.md says how \
             to keep one history and export the other"
                .to_owned(),
        ),
    };
    Problem { kind: ProblemKind::Forked, message, fix }
}
