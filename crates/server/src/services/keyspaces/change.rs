//! Converts requests to catalog commands. The coordinator fills in their timestamps.

use bytes::Bytes;
use drover_catalog::keyspace::{Expected, KeyspaceCommand, ServedCommand};
use drover_report::json::variant;
use drover_types::Timestamp;
use drover_wire::proto::v1;
use drover_wire::proto::v1::keyspace::State;

pub struct Change {
    pub request_id: Bytes,
    pub actor: String,
    pub command: KeyspaceCommand,
}

impl From<v1::CreateKeyspaceRequest> for Change {
    fn from(request: v1::CreateKeyspaceRequest) -> Self {
        let command = KeyspaceCommand::Create {
            name: request.name,
            prefix: Some(request.prefix).filter(|prefix| !prefix.is_empty()),
            adopt: request.adopt,
        };
        Self { request_id: request.request_id, actor: request.actor, command }
    }
}

impl From<v1::AdoptKeyspaceRequest> for Change {
    fn from(request: v1::AdoptKeyspaceRequest) -> Self {
        let command = KeyspaceCommand::Adopt {
            name: request.name,
            max_pause_ms: request.max_pause_ms.map(u64::from),
            max_bytes_per_second: request.max_bytes_per_second,
        };
        Self { request_id: request.request_id, actor: request.actor, command }
    }
}

impl From<v1::SetKeyspaceLegacyRequest> for Change {
    fn from(request: v1::SetKeyspaceLegacyRequest) -> Self {
        let command = KeyspaceCommand::SetLegacy { name: request.name, refuse: request.refuse };
        Self { request_id: request.request_id, actor: request.actor, command }
    }
}

impl From<v1::DropKeyspaceRequest> for Change {
    fn from(request: v1::DropKeyspaceRequest) -> Self {
        let state = match State::try_from(request.expected_state) {
            Ok(State::Unspecified) => None,
            Ok(state) => Some(variant(state.as_str_name())),
            // The catalog refuses a state that it does not know.
            Err(_) => Some(request.expected_state.to_string()),
        };
        let command =
            KeyspaceCommand::Drop { name: request.name }.expecting(Expected { id: request.expected_id, state });
        Self { request_id: request.request_id, actor: request.actor, command }
    }
}

impl From<v1::SetKeyspacePolicyRequest> for Change {
    fn from(request: v1::SetKeyspacePolicyRequest) -> Self {
        let command = KeyspaceCommand::SetPolicy { adopt: request.adopt };
        Self { request_id: request.request_id, actor: request.actor, command }
    }
}

impl From<v1::CreateServedKeyspaceRequest> for Change {
    fn from(request: v1::CreateServedKeyspaceRequest) -> Self {
        let command = ServedCommand::Create {
            name: request.name,
            protocol: request.protocol,
            clock: request.step.map(|step| (step, Timestamp::ZERO)),
            importing: true,
            history_ms: request.history_ms,
        };
        Self { request_id: request.request_id, actor: request.actor, command: KeyspaceCommand::Served(command) }
    }
}

impl From<v1::AttachKeyspaceRequest> for Change {
    fn from(request: v1::AttachKeyspaceRequest) -> Self {
        let command = ServedCommand::Attach {
            name: request.name,
            restart: request.revisions_above.map(|last| (last, Timestamp::ZERO)),
            force: request.force,
        };
        Self { request_id: request.request_id, actor: request.actor, command: KeyspaceCommand::Served(command) }
    }
}

impl From<v1::DetachKeyspaceRequest> for Change {
    fn from(request: v1::DetachKeyspaceRequest) -> Self {
        let command = ServedCommand::Detach { name: request.name };
        Self { request_id: request.request_id, actor: request.actor, command: KeyspaceCommand::Served(command) }
    }
}

impl From<v1::SetKeyspaceHistoryRequest> for Change {
    fn from(request: v1::SetKeyspaceHistoryRequest) -> Self {
        let command = ServedCommand::SetHistory { name: request.name, history_ms: request.history_ms };
        Self { request_id: request.request_id, actor: request.actor, command: KeyspaceCommand::Served(command) }
    }
}

impl From<v1::SetKeyspaceQuotaRequest> for Change {
    fn from(request: v1::SetKeyspaceQuotaRequest) -> Self {
        let command = ServedCommand::SetQuota { name: request.name, bytes: request.bytes };
        Self { request_id: request.request_id, actor: request.actor, command: KeyspaceCommand::Served(command) }
    }
}
