//! Readiness polling and port checks.

use std::time::Duration;

use anyhow::bail;
use drover_config::Address;
use drover_types::NodeId;

use super::process::NodeSpec;
use crate::http::get;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until every node reports ready.
///
/// # Errors
/// If a node is not ready in time. The error includes its last response.
pub async fn wait_all(nodes: Vec<(NodeId, Address)>, timeout: Duration) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + timeout;
    for (id, admin) in nodes {
        while let Err(response) = poll_ready(&admin).await {
            if tokio::time::Instant::now() >= deadline {
                bail!("node {id} is not ready after {timeout:?}: http://{admin}/readyz: {response}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Checks that a node's addresses are free before it starts.
///
/// # Errors
/// If an address cannot be bound. The error names it.
pub fn ensure_ports_free(NodeSpec { id: node, grpc, admin, ports, .. }: &NodeSpec) -> anyhow::Result<()> {
    let optional = ports.iter().map(|(port, address)| (address, format!("--{} PORT", port.name)));
    for (address, flag) in [grpc, admin].map(|address| (address, "--base-port".to_owned())).into_iter().chain(optional)
    {
        if let Err(error) = std::net::TcpListener::bind(address.as_str()) {
            bail!(
                "node {node} cannot listen on {address}: {error}; free the port, or choose another {flag}; nothing was started"
            );
        }
    }
    Ok(())
}

/// Polls a node once. If it is not ready, returns its response or the failure.
async fn poll_ready(admin: &Address) -> Result<(), String> {
    match tokio::time::timeout(RESPONSE_TIMEOUT, get(&format!("http://{admin}/readyz"))).await {
        Ok(Ok((200, _))) => Ok(()),
        Ok(Ok((status, body))) => Err(format!("{status} {body}")),
        Ok(Err(error)) => Err(format!("{error:#}")),
        Err(_) => Err("timed out".to_owned()),
    }
}
