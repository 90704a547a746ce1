//! Merges the records of all nodes for one caller.
//!
//! Nodes ask each other with the messages of the public API. The node that asks hides the keys.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_types::protocols::Protocol;
use drover_types::{Error, KeyspaceId, NodeId, Reason};
use drover_wire::proto::v1::{
    ClientLoad, ListClientsResponse, ListSlowRequest, ListSlowResponse, SlowCommand, UnansweredNode,
};
use futures::future::{BoxFuture, join_all, ready};
use prost::Message;

use super::clients::SAMPLE_INTERVAL;
use super::slow::DEFAULT_KEYSPACE;
use super::trace::NATIVE;
use super::{Activity, SlowLog};
use crate::{Front, Operation, Privilege, Session};

const OBSERVE: Operation = Operation::new("a method that lists all users' commands", &[Privilege::Monitor]);
const SLOW_PORT: &str = "activity/slow";
const CLIENTS_PORT: &str = "activity/clients";
/// A stalled node must not hold up the others' records for long.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const DEFAULT_LIMIT: u32 = 100;
const MAX_LIMIT: u32 = 1000;
/// Only the grants on all keyspaces cover it.
const MISSING_KEYSPACE: KeyspaceId = KeyspaceId(u32::MAX);

impl Activity {
    /// Answers the other nodes from now on. The future samples the accounts for ever.
    pub(crate) fn serve(self: Arc<Self>, front: &Front) -> impl Future<Output = ()> + use<> {
        let dispatcher = front.coordinator().dispatcher();
        let node = dispatcher.node();
        let slow = Arc::clone(&self);
        let clients = Arc::clone(&self);
        dispatcher.peers().serve_port(SLOW_PORT, move |_, question| {
            let answer = decode(question).map(|request| slow.slow_commands(node, &request));
            Box::pin(ready(answer.map(|answer| Some(answer.encode_to_vec().into()))))
        });
        dispatcher.peers().serve_port(CLIENTS_PORT, move |_, _| {
            Box::pin(ready(Ok(Some(clients.loads(node).encode_to_vec().into()))))
        });
        async move {
            loop {
                tokio::time::sleep(SAMPLE_INTERVAL).await;
                self.accounts.sample(Instant::now());
            }
        }
    }

    fn slow_commands(&self, node: NodeId, request: &ListSlowRequest) -> ListSlowResponse {
        let mut commands = self.slow.select(|one| request.protocol.is_empty() || one.protocol == request.protocol);
        keep_first(&mut commands, request);
        commands.iter_mut().for_each(|command| command.node_id = node.0);
        ListSlowResponse { commands, unanswered: Vec::new() }
    }

    fn loads(&self, node: NodeId) -> ListClientsResponse {
        ListClientsResponse { clients: self.accounts.list(node, Instant::now()), unanswered: Vec::new() }
    }
}

impl Session {
    /// Lists the slow commands of all nodes, without the keys that the caller may not read.
    ///
    /// # Errors
    /// A denial without role `monitor`, or an invalid request. Definite.
    pub fn list_slow(
        &self,
        request: ListSlowRequest,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<ListSlowResponse, Error>> {
        Box::pin(async move {
            self.caller().authorize_operation(OBSERVE).await?;
            validate(&request)?;
            let ingress = self.memory().ingress();
            let question = request.encode_to_vec().into();
            let (node, answers, unanswered) = ask_all(ingress.front()?, SLOW_PORT, question, timeout).await;
            let answers = answers.into_iter().chain([ingress.activity.slow_commands(node, &request)]);
            let mut commands = answers.flat_map(|answer| answer.commands).collect();
            keep_first(&mut commands, &request);
            Ok(ListSlowResponse { commands: self.hide_keys(commands)?, unanswered })
        })
    }

    /// Lists the load of each user on each port, over all nodes.
    ///
    /// # Errors
    /// A denial without role `monitor`. Definite.
    pub fn list_clients(&self, timeout: Option<Duration>) -> BoxFuture<'_, Result<ListClientsResponse, Error>> {
        Box::pin(async move {
            self.caller().authorize_operation(OBSERVE).await?;
            let ingress = self.memory().ingress();
            let (node, answers, unanswered) = ask_all(ingress.front()?, CLIENTS_PORT, Bytes::new(), timeout).await;
            let loads = answers.into_iter().chain([ingress.activity.loads(node)]).flat_map(|answer| answer.clients);
            Ok(ListClientsResponse { clients: merge(loads.collect()), unanswered })
        })
    }

    /// This node's slow commands of one protocol, newest first, without the keys that the caller may not read. Those of other
    /// users need role `monitor`.
    ///
    /// # Errors
    /// If the credentials are no longer valid.
    pub fn local_slow_commands(&self, protocol: &str) -> Result<Vec<SlowCommand>, Error> {
        let is_monitor = self.caller().current_permissions()?.is_monitor();
        let user = self.caller().name();
        self.hide_keys(
            self.slow_log().select(|one| one.protocol == protocol && (is_monitor || user == Some(&one.user))),
        )
    }

    /// The controls of this node's slow log. The protocol authorizes their use.
    pub fn slow_log(&self) -> &SlowLog {
        &self.memory().ingress().activity.slow
    }

    /// Grants are on prefixes, so one that covers the start of a long key covers all of it.
    fn hide_keys(&self, mut commands: Vec<SlowCommand>) -> Result<Vec<SlowCommand>, Error> {
        let permissions = self.caller().current_permissions()?;
        let routes = self.memory().ingress().front()?.coordinator().routes().current();
        for command in commands.iter_mut().filter(|command| !command.key.is_empty()) {
            let keyspace = match command.keyspace.as_str() {
                DEFAULT_KEYSPACE => KeyspaceId::DEFAULT,
                name => routes.keyspaces().named(name).map_or(MISSING_KEYSPACE, |keyspace| KeyspaceId(keyspace.id)),
            };
            let protocol = Protocol::named(&command.protocol);
            let key = &command.key;
            let row = if protocol.encodes_names() { protocol.first_row(key) } else { protocol.stored_prefix(key) };
            if !permissions.keys.of(keyspace).read.contains(&row) {
                command.key = Bytes::new();
                command.key_hidden = true;
            }
        }
        Ok(commands)
    }
}

fn validate(ListSlowRequest { limit, protocol, .. }: &ListSlowRequest) -> Result<(), Error> {
    let why = if *limit > MAX_LIMIT {
        format!("limit is {limit}, but must be at most {MAX_LIMIT}")
    } else if !["", NATIVE, Protocol::named(protocol).name].contains(&protocol.as_str()) {
        format!("there is no protocol {:?}: name one such as redis or {NATIVE}", super::label(protocol.as_bytes()))
    } else {
        return Ok(());
    };
    Err(Error::definite(Reason::InvalidArgument, why + "; nothing was changed"))
}

fn keep_first(commands: &mut Vec<SlowCommand>, request: &ListSlowRequest) {
    commands.sort_by_key(|one| Reverse(if request.slowest { one.duration_us } else { one.at_unix_ms }));
    commands.truncate(if request.limit == 0 { DEFAULT_LIMIT } else { request.limit } as usize);
}

fn merge(mut loads: Vec<ClientLoad>) -> Vec<ClientLoad> {
    loads.sort_by(|a, b| (&a.user, &a.port, &a.node_ids).cmp(&(&b.user, &b.port, &b.node_ids)));
    loads.dedup_by(|next, sum| {
        let is_same = (&next.user, &next.port) == (&sum.user, &sum.port);
        if is_same {
            sum.node_ids.append(&mut next.node_ids);
            sum.connections += next.connections;
            sum.requests += next.requests;
            sum.client_errors += next.client_errors;
            sum.server_errors += next.server_errors;
            sum.slow += next.slow;
            sum.duration_us += next.duration_us;
            sum.requests_per_second += next.requests_per_second;
        }
        is_same
    });
    loads.sort_by_key(|load| Reverse((load.requests, load.connections)));
    loads
}

/// Returns this node, the answers of the others, and those that gave none.
async fn ask_all<A: Message + Default>(
    front: &Front,
    port: &str,
    question: Bytes,
    timeout: Option<Duration>,
) -> (NodeId, Vec<A>, Vec<UnansweredNode>) {
    let dispatcher = front.coordinator().dispatcher();
    let deadline = tokio::time::Instant::now() + PEER_TIMEOUT.min(front.allowed(0, timeout) / 2);
    let nodes = dispatcher.peers().nodes();
    let question = &question;
    let asking = nodes.iter().copied().map(|node| async move {
        let answer = dispatcher.peers().ask_port(node, port, question.clone(), deadline).await;
        decode(answer.map_err(|error| error.message)?.ok_or("it is starting")?).map_err(|error| error.message)
    });
    let mut answers = Vec::new();
    let mut unanswered = Vec::new();
    for (answer, node) in join_all(asking).await.into_iter().zip(&nodes) {
        match answer {
            Ok(answer) => answers.push(answer),
            Err(reason) => unanswered.push(UnansweredNode { node_id: node.0, reason }),
        }
    }
    (dispatcher.node(), answers, unanswered)
}

fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Error> {
    M::decode(bytes)
        .map_err(|_| Error::definite(Reason::Internal, "a node's message is malformed; nothing was changed"))
}
