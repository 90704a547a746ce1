//! `drover.v1.Compat`: reads, freezes and unfreezes the cluster's compatibility version.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_catalog::{CatalogCommandKind, CatalogRow, CompatOutcome, CompatState, Version};
use drover_front::{Front, op};
use drover_types::{Certainty, Error, NodeId, Reason};
use drover_wire::CatalogPart;
use drover_wire::proto::v1;
use drover_wire::proto::v1::compat_response::Outcome;
use drover_wire::proto::v1::compat_server::Compat;
use tonic::Request;

use super::call::{Reply, respond};
use super::command::{actor, deadline, request_id};

/// `drover.v1.Compat`.
pub struct CompatService(pub(crate) Arc<Front>);

impl CompatService {
    /// Runs one command and returns the resulting state. The command is a single log entry, so it is atomic. A separate
    /// read adds the nodes' capabilities.
    pub(crate) async fn execute(
        &self,
        request: v1::CompatRequest,
        kind: CatalogCommandKind,
    ) -> Result<v1::CompatResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        let id = request_id(&request.request_id)?;
        let (outcome, state) =
            self.0.run_catalog(id, actor(request.actor), op::catalog::compat(kind), deadline).await?;
        let rows = self.0.coordinator().catalog_rows(CatalogPart::Nodes, u32::MAX, deadline).await;
        Ok(build_response(outcome, &state, rows.map_err(error_after_apply)?))
    }
}

/// The error for a failed capability read after the command was applied. A response without capabilities would suggest
/// that the nodes have none. A retry with the same request id returns the complete response.
fn error_after_apply(error: Error) -> Error {
    let reason = if error.reason == Reason::Timeout { Reason::TimeoutIndefinite } else { error.reason };
    let message =
        format!("the command was applied, but reading the node capabilities failed ({}); retry", error.message);
    error.with_reason(reason).with_certainty(Certainty::Unknown).reworded(|_| message)
}

/// Builds the response from the command's result and the node rows read after it.
pub(crate) fn build_response(outcome: CompatOutcome, state: &CompatState, rows: Vec<CatalogRow>) -> v1::CompatResponse {
    let mut capabilities: BTreeMap<NodeId, Vec<String>> = rows
        .into_iter()
        .filter_map(|row| match row {
            CatalogRow::Node(node) => Some((node.id, node.presence?.build_capabilities())),
            _ => None,
        })
        .collect();
    let nodes = state.nodes.iter().map(|node| v1::CompatNode {
        node_id: node.node.0,
        version: node.version.map(software_version),
        live: node.live,
        serving_since_unix_ms: node.serving_since.map_or(0, |since| since.unix_ms()),
        capabilities: capabilities.remove(&node.node).unwrap_or_default(),
    });
    v1::CompatResponse {
        outcome: encode_outcome(outcome).into(),
        cluster_version: state.cluster_version.map(software_version),
        high_water: Some(software_version(state.high_water)),
        freeze: state.freeze.as_ref().map(|freeze| v1::CompatFreeze {
            version: Some(software_version(freeze.version)),
            by: freeze.by.clone(),
            at_unix_ms: freeze.at.unix_ms(),
        }),
        nodes: nodes.collect(),
    }
}

pub(crate) fn software_version(version: Version) -> v1::SoftwareVersion {
    v1::SoftwareVersion { major: u32::from(version.major), minor: u32::from(version.minor) }
}

fn encode_outcome(outcome: CompatOutcome) -> Outcome {
    match outcome {
        CompatOutcome::Read => Outcome::Read,
        CompatOutcome::Frozen => Outcome::Frozen,
        CompatOutcome::AlreadyFrozen => Outcome::AlreadyFrozen,
        CompatOutcome::Unfrozen => Outcome::Unfrozen,
        CompatOutcome::NothingFrozen => Outcome::NothingFrozen,
    }
}

#[tonic::async_trait]
impl Compat for CompatService {
    async fn get_compat(&self, request: Request<v1::CompatRequest>) -> Reply<v1::CompatResponse> {
        let request = request.into_inner();
        if !request.version_only {
            return respond(self.execute(request, CatalogCommandKind::ReadCompat).await);
        }
        let version = self.0.coordinator().cluster_version().read(deadline(request.timeout_ms)).await;
        respond(version.map(|version| v1::CompatResponse {
            outcome: Outcome::Read.into(),
            cluster_version: version.map(software_version),
            ..Default::default()
        }))
    }

    async fn freeze(&self, request: Request<v1::CompatRequest>) -> Reply<v1::CompatResponse> {
        respond(self.execute(request.into_inner(), CatalogCommandKind::Freeze).await)
    }

    async fn unfreeze(&self, request: Request<v1::CompatRequest>) -> Reply<v1::CompatResponse> {
        respond(self.execute(request.into_inner(), CatalogCommandKind::Unfreeze).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_read_after_the_command_has_an_unknown_outcome() {
        let table = [
            (Error::definite(Reason::Timeout, "late"), Reason::TimeoutIndefinite),
            (Error::definite(Reason::Unavailable, "no leader"), Reason::Unavailable),
        ];
        let state =
            CompatState { cluster_version: None, high_water: Version::default(), freeze: None, nodes: Vec::new() };
        assert_eq!(build_response(CompatOutcome::Frozen, &state, Vec::new()).outcome(), Outcome::Frozen);
        for (error, reason) in table {
            let error = error_after_apply(error);
            assert_eq!((error.reason, error.certainty), (reason, Certainty::Unknown), "{error}");
            assert!(error.message.contains("the command was applied"), "{error}");
        }
    }
}
