//! Registers an empty data directory with the cluster of its join list.

use std::time::Duration;

use bytes::Bytes;
use drover_config::Address;
use drover_report::health::WAITING_TO_JOIN;
use drover_tls::Dialer;
use drover_types::{ClusterId, Error, NodeId, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::status_to_error;

use super::decide::{self, Candidate, State};
use super::probe;
use crate::dial::connect_to_peer;
use crate::node::{CAPABILITIES, NodeError, build_version};

const REGISTER_TIMEOUT_MS: u32 = 5_000;
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Retries until the node has an id. Calls `report` with the reason for each wait.
///
/// # Errors
/// If the cluster refuses the node permanently.
pub(super) async fn run(
    dialer: &Dialer,
    me: &Candidate,
    admin: Address,
    expected: Option<ClusterId>,
    report: impl Fn(String),
) -> Result<(ClusterId, NodeId), NodeError> {
    let version = build_version().map_err(NodeError::Failed)?;
    let request = |cluster: ClusterId| v1::RegisterNodeRequest {
        store_id: Bytes::copy_from_slice(&me.store.0),
        grpc_address: me.address.to_string(),
        admin_address: admin.to_string(),
        version: Some(v1::SoftwareVersion { major: version.major.into(), minor: version.minor.into() }),
        capabilities: CAPABILITIES.iter().map(|&name| name.to_owned()).collect(),
        request_id: Bytes::copy_from_slice(&rand::random::<[u8; 16]>()),
        actor: "joining node".to_owned(),
        timeout_ms: REGISTER_TIMEOUT_MS,
        node_id: 0,
        cluster_id: cluster.to_string(),
    };
    loop {
        let probes = probe::all(dialer, &me.join).await;
        match decide::existing(&probes, expected) {
            Err(why) => report(format!("waiting to join: {why}")),
            Ok(None) => report(format!(
                "waiting to join ({}); if the cluster is new, run `drover init --endpoints {}`",
                decide::list(&probes),
                me.address
            )),
            Ok(Some(cluster)) => {
                for member in probes.iter().filter(|probe| matches!(probe.state, State::Member(id) if id == cluster)) {
                    match register(&member.dialer, &member.address, request(cluster)).await {
                        Ok(node) => return Ok((cluster, node)),
                        Err(error) if is_permanent(&error) => return Err(NodeError::Refused(error)),
                        Err(error) if error.reason == Reason::WrongNode => report(format!(
                            "{WAITING_TO_JOIN} {cluster}: {}. If this is that node, mount its volume. If it replaces that \
                             node, it joins within 30 s",
                            error.message
                        )),
                        Err(error) => report(format!("{WAITING_TO_JOIN} {cluster}: {}", error.message)),
                    }
                }
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// `WRONG_NODE` is not permanent: the previous node at this address holds it only until it expires.
fn is_permanent(error: &Error) -> bool {
    !error.is_unknown()
        && matches!(error.reason, Reason::UnknownNode | Reason::FailedPrecondition | Reason::InvalidArgument)
}

async fn register(dialer: &Dialer, member: &Address, request: v1::RegisterNodeRequest) -> Result<NodeId, Error> {
    let silent = |why: &str| Error::unknown(Reason::Unavailable, format!("{member} does not respond: {why}"));
    let call = async {
        let channel =
            connect_to_peer(dialer, member.as_str()).await.map_err(|error| silent(&probe::root_cause(&error)))?;
        let response = ClusterClient::new(channel).register_node(request).await;
        response.map(|response| NodeId(response.get_ref().node_id)).map_err(|status| status_to_error(&status))
    };
    // Let the member time out first, because its error names the cause.
    let timeout = Duration::from_millis(2 * u64::from(REGISTER_TIMEOUT_MS));
    tokio::time::timeout(timeout, call).await.unwrap_or_else(|_| Err(silent("timed out")))
}
