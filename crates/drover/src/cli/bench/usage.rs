//! The nodes' CPU time and memory, from the standard process metrics that both Drover and etcd export.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::try_join_all;

use crate::http::get;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Sums over all nodes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub resident_bytes: f64,
}

impl Usage {
    /// Reads `/metrics` at each address. Returns `None` if there are no addresses.
    pub async fn read(addresses: &[String]) -> anyhow::Result<Option<Usage>> {
        let distinct: BTreeSet<&String> = addresses.iter().collect();
        let nodes = try_join_all(distinct.into_iter().map(|address| async move {
            Self::of_node(address)
                .await
                .with_context(|| format!("cannot read the metrics at {address}, which must be a plaintext HTTP port"))
        }));
        Ok(nodes.await?.into_iter().reduce(|sum, node| Usage {
            cpu_seconds: sum.cpu_seconds + node.cpu_seconds,
            resident_bytes: sum.resident_bytes + node.resident_bytes,
        }))
    }

    async fn of_node(address: &str) -> anyhow::Result<Usage> {
        let url = format!("http://{}/metrics", address.trim_start_matches("http://"));
        let (status, text) = tokio::time::timeout(TIMEOUT, get(&url)).await??;
        ensure!(status == 200, "HTTP status {status}");
        let value = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
            value.with_context(|| format!("{name} is missing"))
        };
        Ok(Usage {
            cpu_seconds: value("process_cpu_seconds_total")?,
            resident_bytes: value("process_resident_memory_bytes")?,
        })
    }
}
