//! `SENTINEL` and `ROLE`.

use std::time::Duration;

use drover_front::{Operation, Privilege};
use drover_types::NodeId;
use tokio::time::timeout;

use super::view::{Choice, Member};
use super::{host_and_port, switch, update};
use crate::server::{require, unknown_subcommand};
use crate::{Args, Client, Error, Node, Reply, Result};

/// How long a command waits for the first choice of a node that has just started.
const FIRST_CHOICE_TIMEOUT: Duration = Duration::from_secs(4);
const NO_SUCH_MASTER: Error = Error::fixed("ERR No such master with that name");
const SUBCOMMANDS: &str =
    "ckquorum failover get-master-addr-by-name help master masters myid replicas sentinels slaves";
const HELP: [&str; 9] = [
    "SENTINEL <subcommand> [<arg> ...]. Subcommands are:",
    "CKQUORUM <master-name>",
    "FAILOVER <master-name>",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "MASTER <master-name>",
    "MASTERS",
    "MYID",
    "REPLICAS <master-name>",
    "SENTINELS <master-name>",
];

/// Every node accepts writes, and none uses Redis's replication.
pub(crate) async fn role(_: &mut Client, _: Args<'_>) -> Result<Reply> {
    Ok(Reply::Array(vec![Reply::bulk("master"), Reply::Integer(0), Reply::Array(Vec::new())]))
}

pub(crate) async fn sentinel(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    let given = args;
    let subcommand = args.word().ok_or(Error::SYNTAX)?;
    let node = &*client.node;
    match (subcommand.as_str(), args.len()) {
        ("help", 0) => Ok(Reply::array(HELP.map(Reply::simple))),
        ("myid", 0) => Ok(Reply::bulk(run_id(node, node.config.node.id))),
        ("masters", 0) => Ok(Reply::array(choice(node, args).await.map(|choice| master(node, &choice)))),
        ("master", 1) => Ok(master(node, &named(node, args).await?)),
        ("get-master-addr-by-name", 1) => Ok(choice(node, args).await.map_or(Reply::NullArray, |choice| {
            Reply::array(host_and_port(&choice.address).map(|part| Reply::bulk(part.to_owned())))
        })),
        ("replicas" | "slaves", 1) => named(node, args).await.map(|_| Reply::Array(Vec::new())),
        ("sentinels", 1) => {
            named(node, args).await.map(|_| Reply::array(others(node).iter().map(|other| peer(node, other))))
        }
        ("ckquorum", 1) => named(node, args).await.and_then(|_| check_quorum(node)),
        ("failover", 1) => {
            require(client, Operation::new("SENTINEL FAILOVER", &[Privilege::Operate])).await?;
            named(node, args).await?;
            fail_over(node).await
        }
        (known, _) if SUBCOMMANDS.split(' ').any(|name| name == known) => {
            Err(Error::arity(&format!("sentinel|{subcommand}")))
        }
        _ => Err(unknown_subcommand("SENTINEL", &given[0])),
    }
}

/// The current master, or `None` if the name is unknown or this node is cut off. That is not an error, after which some
/// clients would not ask the next sentinel.
async fn choice(node: &Node, names: Args<'_>) -> Option<Choice> {
    if names.iter().any(|name| name != node.config.redis.sentinel_name.as_str()) || node.contact.check().is_err() {
        return None;
    }
    if node.sentinel.0.borrow().own.choice.is_none() {
        let mut views = node.sentinel.0.subscribe();
        drop(timeout(FIRST_CHOICE_TIMEOUT, views.wait_for(|view| view.own.choice.is_some())).await);
    }
    update(node, |view| view.own.is_used = true);
    node.sentinel.0.borrow().own.choice.clone()
}

async fn named(node: &Node, name: Args<'_>) -> Result<Choice> {
    let choice = choice(node, name).await;
    node.contact.check().and(choice.ok_or(NO_SUCH_MASTER))
}

fn check_quorum(node: &Node) -> Result<Reply> {
    match 1 + others(node).iter().filter(|other| other.is_up()).count() {
        1 => Err(Error::fixed("NOQUORUM 1 usable Sentinels. No other node with the Redis port is up")),
        usable => Ok(Reply::Simple(format!("OK {usable} usable Sentinels").into())),
    }
}

async fn fail_over(node: &Node) -> Result<Reply> {
    let successor = node.sentinel.0.borrow().successor();
    match switch(node, successor.ok_or(Error::fixed("NOGOODSLAVE No other node with the Redis port is up"))?).await {
        true => Ok(Reply::OK),
        false => Err(Error::fixed("LOADING this node cannot reach its cluster; nothing was changed")),
    }
}

fn others(node: &Node) -> Vec<Member> {
    node.sentinel.0.borrow().members.iter().filter(|member| member.id != node.config.node.id).cloned().collect()
}

fn master(node: &Node, choice: &Choice) -> Reply {
    let epoch = choice.epoch.to_string();
    let others = others(node).len().to_string();
    let fields = [
        ("flags", "master"),
        ("role-reported", "master"),
        ("config-epoch", epoch.as_str()),
        ("num-slaves", "0"),
        ("num-other-sentinels", others.as_str()),
        ("quorum", "1"),
    ];
    describe(node.config.redis.sentinel_name.as_str(), &choice.address, &run_id(node, NodeId(choice.node)), &fields)
}

fn peer(node: &Node, member: &Member) -> Reply {
    let id = run_id(node, member.id);
    let flags = if member.is_up() { "sentinel" } else { "s_down,sentinel" };
    describe(&id, &member.address, &id, &[("flags", flags)])
}

/// Some clients read the first fields by position.
fn describe(name: &str, address: &str, run_id: &str, more: &[(&'static str, &str)]) -> Reply {
    let [host, port] = host_and_port(address);
    let first = [("name", name), ("ip", host), ("port", port), ("runid", run_id)];
    Reply::Map(
        first.iter().chain(more).map(|&(field, value)| (Reply::bulk(field), Reply::bulk(value.to_owned()))).collect(),
    )
}

/// 40 hexadecimal digits.
fn run_id(node: &Node, id: NodeId) -> String {
    format!("{}{:08x}", node.config.cluster.id.to_string().replace('-', ""), id.0)
}
