//! `SCRIPT KILL`. It covers all nodes, because a client behind a load balancer cannot choose one.

use std::time::Duration;

use futures::future::join_all;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::pool;
use crate::peers::{self, Question};
use crate::{Error, Node, Reply, Result};

/// As in Redis, the command stops only a slow script, and waits this long for one that has just begun.
const WAIT: Duration = Duration::from_secs(5);
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// One node's answer.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Killed {
    #[prost(bool, tag = "1")]
    any: bool,
    /// Whether a script runs that may yet become slow.
    #[prost(bool, tag = "2")]
    is_busy: bool,
}

pub(crate) fn here() -> Killed {
    Killed { any: pool::kill(), is_busy: pool::is_busy() }
}

/// Kills the slow script on every node. Nodes that do not answer are ignored.
pub(super) async fn everywhere(node: &Node) -> Result<Reply> {
    let mut deadline = None;
    loop {
        let nodes = node.host.peers().into_iter().chain([node.config.node.id]);
        let answers = join_all(nodes.map(|to| peers::ask::<Killed>(node, to, Question::KillScript(())))).await;
        let answers: Vec<_> = answers.into_iter().flatten().flatten().collect();
        if answers.iter().any(|killed| killed.any) {
            return Ok(Reply::OK);
        }
        let wait = if answers.iter().any(|killed| killed.is_busy) { WAIT } else { Duration::ZERO };
        let now = Instant::now();
        if now >= *deadline.get_or_insert(now + wait) {
            return Err(Error::fixed("NOTBUSY No scripts in execution right now."));
        }
        sleep(POLL_PERIOD).await;
    }
}
