//! Converts requests to catalog commands.

use bytes::Bytes;
use drover_catalog::keyspace::KeyspaceCommand;
use drover_wire::proto::v1;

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
        let command = KeyspaceCommand::Drop { name: request.name };
        Self { request_id: request.request_id, actor: request.actor, command }
    }
}

impl From<v1::SetKeyspacePolicyRequest> for Change {
    fn from(request: v1::SetKeyspacePolicyRequest) -> Self {
        let command = KeyspaceCommand::SetPolicy { adopt: request.adopt };
        Self { request_id: request.request_id, actor: request.actor, command }
    }
}
