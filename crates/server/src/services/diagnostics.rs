//! `drover.v1.Diagnostics`: each node's settings, metrics and recent warnings. Reads neither the catalog nor any key.

use std::sync::Arc;
use std::time::Instant;

use drover_config::Config;
use drover_seams::blocking;
use drover_types::NodeId;
use drover_wire::proto::v1;
use drover_wire::proto::v1::diagnostics_client::DiagnosticsClient;
use drover_wire::proto::v1::diagnostics_server::{Diagnostics, DiagnosticsServer};
use futures::future::join_all;
use tonic::Request;

use super::call::{self, Reply, grpc_timeout, respond};
use super::mask::Mask;
use crate::lifecycle::recent_warnings;
use crate::status::Nodes;

pub(crate) struct DiagnosticsService {
    nodes: Arc<Nodes>,
    settings: String,
}

impl DiagnosticsService {
    pub fn server(config: &Config, nodes: &Arc<Nodes>) -> DiagnosticsServer<Self> {
        DiagnosticsServer::new(Self { nodes: Arc::clone(nodes), settings: drover_config::render::values(config) })
    }

    async fn local(&self, deadline: Instant) -> v1::NodeDiagnostics {
        let view = self.nodes.view();
        let front = Arc::clone(&view.front);
        // A stalled disk can block the samplers, and the warnings then matter most.
        let rendered = tokio::time::timeout_at(deadline.into(), blocking::aside(move || front.metrics().render()));
        v1::NodeDiagnostics {
            node_id: view.node.0,
            grpc_address: view.grpc_address.clone(),
            error: String::new(),
            settings: self.settings.clone(),
            metrics: match rendered.await {
                Ok(Ok(rendered)) => rendered.unwrap_or_else(|error| format!("# {error}\n")),
                Ok(Err(_)) | Err(_) => "# the node did not gather its metrics in time\n".to_owned(),
            },
            warnings: recent_warnings(),
        }
    }

    async fn remote(&self, node: NodeId, grpc_address: String, deadline: Instant) -> v1::NodeDiagnostics {
        let timeout_ms = u32::try_from((deadline - Instant::now()).as_millis()).unwrap_or(u32::MAX);
        let request = v1::CollectDiagnosticsRequest { only_local: true, timeout_ms };
        let response = self.nodes.call(node, request, deadline, |channel, request| async {
            DiagnosticsClient::new(channel)
                .max_decoding_message_size(drover_wire::MAX_MESSAGE_BYTES)
                .collect(request)
                .await
        });
        let error = match response.await.map(|mut response| response.nodes.pop()) {
            Ok(Some(report)) if report.node_id == node.0 => return report,
            Ok(_) => "another node has its address".to_owned(),
            Err(error) => error.message,
        };
        v1::NodeDiagnostics { node_id: node.0, grpc_address, error, ..Default::default() }
    }
}

#[tonic::async_trait]
impl Diagnostics for DiagnosticsService {
    async fn collect(&self, request: Request<v1::CollectDiagnosticsRequest>) -> Reply<v1::CollectDiagnosticsResponse> {
        let v1::CollectDiagnosticsRequest { only_local, timeout_ms } = *request.get_ref();
        let mask = Mask::of(&call::caller_of(&request)?, &self.nodes.view().front);
        let due = self.nodes.view().front.deadline(timeout_ms, grpc_timeout(request.metadata()));
        // The rest of the time is for the response.
        let deadline = due - (due - Instant::now()) / 3;
        let others = self.nodes.others().into_iter().filter(|_| !only_local);
        let others = join_all(others.map(|(node, address)| self.remote(node, address, deadline)));
        let (mut nodes, local) = tokio::join!(others, self.local(deadline));
        nodes.push(local);
        nodes.sort_by_key(|node| node.node_id);
        respond(mask.map(|mask| mask.apply(v1::CollectDiagnosticsResponse { nodes })))
    }
}
