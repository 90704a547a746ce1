//! Takes a question from a protocol's port to the same port of another node. Only the port knows what the bytes mean.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, NodeId};
use drover_wire::proto::v1;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use tokio::time::{Instant, timeout_at};

use crate::PeerPool;
use crate::pool::{into_response, millis_until};

/// How many peers are asked to forward a question to a node that this one cannot reach.
const MAX_RELAYS: usize = 3;

/// `None` if the node does not serve the port.
type Answer = Result<Option<Bytes>, Error>;
type Handler = Box<dyn Fn(NodeId, Bytes) -> BoxFuture<'static, Answer> + Send + Sync>;

/// By the port's name.
pub(crate) type Handlers = RwLock<BTreeMap<String, Handler>>;

impl PeerPool {
    /// Answers the questions for `port`. The handler gets the node that asks, and returns `None` once the port has closed.
    pub fn serve_port(
        &self,
        port: &str,
        handler: impl Fn(NodeId, Bytes) -> BoxFuture<'static, Answer> + Send + Sync + 'static,
    ) {
        self.ports.write().insert(port.to_owned(), Box::new(handler));
    }

    /// Drops the handler of `port`.
    pub fn close_port(&self, port: &str) {
        let _handler = self.ports.write().remove(port);
    }

    /// Like [`PeerPool::ask_port`], but the question arrives at most once. Also returns `None` without a direct link.
    ///
    /// # Errors
    /// The port's error, or that no response arrived.
    pub async fn ask_port_once(&self, node: NodeId, port: &str, question: Bytes, deadline: Instant) -> Answer {
        if !self.is_connected(node) {
            return Ok(None);
        }
        self.send_question(node, self.question(node, port, question), deadline).await
    }

    /// Asks `port` of another node, through a third one if the direct link is down. Returns `None` if the node does not
    /// serve the port.
    ///
    /// # Errors
    /// The port's error, or that no response arrived. A question may arrive more than once.
    pub async fn ask_port(&self, node: NodeId, port: &str, question: Bytes, deadline: Instant) -> Answer {
        let request = self.question(node, port, question);
        let direct = self.send_question(node, request.clone(), deadline).await;
        if direct.is_err() && !self.is_connected(node) {
            for relay in self.nodes().into_iter().filter(|relay| self.is_connected(*relay)).take(MAX_RELAYS) {
                if let Ok(answer) = self.send_question(relay, request.clone(), deadline).await {
                    return Ok(answer);
                }
            }
        }
        direct
    }

    pub(crate) async fn answer_port(&self, request: v1::AskPortRequest) -> Answer {
        let to = NodeId(request.to_node);
        if to != self.me.node_id {
            let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.into());
            return self.send_question(to, request, deadline).await;
        }
        let from = NodeId(request.from_node);
        let Some(answer) = self.ports.read().get(&*request.port).map(|handler| handler(from, request.question)) else {
            return Ok(None);
        };
        answer.await
    }

    fn question(&self, node: NodeId, port: &str, question: Bytes) -> v1::AskPortRequest {
        let from_node = self.me.node_id.0;
        let to_node = node.0;
        v1::AskPortRequest { port: port.to_owned(), question, from_node, to_node, timeout_ms: 0 }
    }

    async fn send_question(&self, node: NodeId, mut request: v1::AskPortRequest, deadline: Instant) -> Answer {
        let connection = self.peer(node)?.connection(deadline).await?;
        request.timeout_ms = millis_until(deadline);
        let result = timeout_at(deadline, connection.client().ask_port(connection.request(request))).await;
        Ok(into_response(node, result)?.answer)
    }
}
