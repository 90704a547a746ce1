//! A real etcd on loopback, to compare Drover with and to import from.

use std::process::Command;

use anyhow::{Result, bail};

use crate::cluster::{Port, http_get};
use crate::reference::Reference;

/// An etcd cluster of one member. Dropping it kills the process and deletes its data.
#[derive(Debug)]
pub struct ReferenceEtcd {
    process: Reference,
    client: Port,
    _peer: Port,
}

impl ReferenceEtcd {
    /// Starts `etcd` from the `PATH` with additional `flags`, and waits until it is healthy.
    ///
    /// # Errors
    /// If etcd 3.5 is not installed or does not start.
    pub async fn start(flags: &[&str]) -> Result<Self> {
        Self::start_also_at(&[], flags).await
    }

    /// Like [`ReferenceEtcd::start`], with further client URLs, which may use TLS.
    ///
    /// # Errors
    /// As [`ReferenceEtcd::start`].
    pub async fn start_also_at(urls: &[&str], flags: &[&str]) -> Result<Self> {
        let client = Port::take()?;
        let peer = Port::take()?;
        let [client_url, peer_url] = [&client, &peer].map(|port| format!("http://{}", port.address()));
        let mut command = Command::new("etcd");
        command.args(["--data-dir", "data"]);
        let listen_urls = [&[&*client_url], urls].concat().join(",");
        command.args(["--listen-client-urls", &listen_urls, "--advertise-client-urls", &client_url]);
        command.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
        command.args(["--initial-cluster", &format!("default={peer_url}")]).args(flags);
        let healthy = async |_| match http_get(&client.address(), "/health").await? {
            health if health.status == 200 => Ok(()),
            health => bail!("{health:?}"),
        };
        let etcd = Self { process: Reference::start(command, healthy).await?, client, _peer: peer };
        match http_get(&etcd.address(), "/version").await?.body {
            version if version.contains(r#""etcdserver":"3.5."#) => Ok(etcd),
            version => bail!("expected etcd 3.5, found {version}; run `scripts/setup --tests`"),
        }
    }

    /// The client address, as `host:port`.
    pub fn address(&self) -> String {
        self.client.address()
    }

    /// The log so far.
    pub fn log(&self) -> String {
        self.process.log()
    }
}
