//! The slow log (`/v1/slow`) and the load of clients (`/v1/clients`).

use drover_wire::proto::v1::{self, SlowPhase, UnansweredNode};
use serde::Serialize;
use utoipa::ToSchema;

use super::present;

#[derive(Debug, Serialize, ToSchema)]
pub struct SlowLog {
    commands: Vec<SlowCommand>,
    unanswered: Vec<UnansweredNode>,
}

#[derive(Debug, Serialize, ToSchema)]
struct SlowCommand {
    /// The node that the client was connected to.
    node_id: u64,
    /// Rises until that node restarts.
    id: u64,
    at_unix_ms: u64,
    protocol: String,
    command: String,
    user: Option<String>,
    client_address: Option<String>,
    /// A Redis client's name, or a user agent.
    client_name: Option<String>,
    keyspace: Option<String>,
    /// Up to 128 bytes of the first key, or of the name of the table or queue, escaped as on the command line.
    key: Option<String>,
    /// `key` is null because the caller may not read it.
    key_hidden: bool,
    /// `ok`, `client_error` or `server_error`.
    result: String,
    /// Without the time that the command blocked on purpose.
    duration_us: u64,
    /// They add up to the duration. The longest is first.
    phases: Vec<SlowPhase>,
    attempts: u32,
    /// How many pipelined commands ran together. The entry names the one that ran longest.
    pipelined: u32,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Clients {
    /// The busiest is first.
    clients: Vec<ClientLoad>,
    unanswered: Vec<UnansweredNode>,
}

/// One user on one port. The counts of commands cover the last minute.
#[derive(Debug, Serialize, ToSchema)]
struct ClientLoad {
    user: Option<String>,
    port: String,
    node_ids: Vec<u64>,
    connections: u64,
    requests: u64,
    requests_per_second: f64,
    client_errors: u64,
    server_errors: u64,
    slow: u64,
    mean_duration_us: Option<u64>,
}

impl From<v1::ListSlowResponse> for SlowLog {
    fn from(response: v1::ListSlowResponse) -> Self {
        let commands = response.commands.into_iter().map(|one| SlowCommand {
            node_id: one.node_id,
            id: one.id,
            at_unix_ms: one.at_unix_ms,
            protocol: one.protocol,
            command: one.command,
            user: present(one.user),
            client_address: present(one.client_address),
            client_name: present(one.client_name),
            keyspace: present(one.keyspace),
            key: present(drover_types::escape(&one.key)),
            key_hidden: one.key_hidden,
            result: one.result,
            duration_us: one.duration_us,
            phases: one.phases,
            attempts: one.attempts,
            pipelined: one.pipelined,
        });
        Self { commands: commands.collect(), unanswered: response.unanswered }
    }
}

impl From<v1::ListClientsResponse> for Clients {
    fn from(response: v1::ListClientsResponse) -> Self {
        let clients = response.clients.into_iter().map(|one| ClientLoad {
            user: present(one.user),
            port: one.port,
            node_ids: one.node_ids,
            connections: one.connections,
            requests: one.requests,
            requests_per_second: one.requests_per_second,
            client_errors: one.client_errors,
            server_errors: one.server_errors,
            slow: one.slow,
            mean_duration_us: one.duration_us.checked_div(one.requests),
        });
        Self { clients: clients.collect(), unanswered: response.unanswered }
    }
}
