use std::time::Duration;

use anyhow::Context;
use tonic::transport::{Channel, Endpoint};

/// One plaintext gRPC connection to each endpoint, with default settings. Clients are spread evenly over them.
#[derive(Clone)]
pub struct Channels {
    channels: Vec<Channel>,
    timeout: Duration,
}

impl Channels {
    pub async fn connect(endpoints: &[String], timeout: Duration) -> anyhow::Result<Self> {
        let mut channels = Vec::with_capacity(endpoints.len());
        for endpoint in endpoints {
            let address = format!("http://{}", endpoint.trim_start_matches("http://"));
            let channel = Endpoint::from_shared(address)?
                .connect_timeout(timeout)
                .tcp_nodelay(true)
                // `h2` counts each late response to a cancelled call, and would close the connection after 1,024.
                .http2_max_local_error_reset_streams(None)
                .connect()
                .await
                .with_context(|| format!("cannot connect to {endpoint}"))?;
            channels.push(channel);
        }
        Ok(Self { channels, timeout })
    }

    pub fn count(&self) -> usize {
        self.channels.len()
    }

    pub fn of(&self, client: usize) -> Channel {
        self.channels[client % self.channels.len()].clone()
    }

    /// Waits for a call's response, up to the timeout.
    pub async fn wait<T>(&self, call: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> anyhow::Result<T> {
        Ok(tokio::time::timeout(self.timeout, call).await.context("the request timed out")??.into_inner())
    }
}
