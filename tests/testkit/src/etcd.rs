//! A real etcd on loopback, to compare Drover with and to import from.

use std::fs::File;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::cluster::{Port, TIMEOUT, http_get, spawn};
use crate::wait::wait_until;

/// An etcd cluster of one member. Dropping it kills the process and deletes its data.
#[derive(Debug)]
pub struct ReferenceEtcd {
    child: Child,
    client: Port,
    _peer: Port,
    dir: TempDir,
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
        let (client, peer, dir) = (Port::take()?, Port::take()?, TempDir::with_prefix("drover-etcd-")?);
        let [client_url, peer_url] = [&client, &peer].map(|port| format!("http://{}", port.address()));
        let log = File::create(dir.path().join("log"))?;
        let mut command = Command::new("etcd");
        command.arg("--data-dir").arg(dir.path().join("data"));
        let listen_urls = [&[&*client_url], urls].concat().join(",");
        command.args(["--listen-client-urls", &listen_urls, "--advertise-client-urls", &client_url]);
        command.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
        command.args(["--initial-cluster", &format!("default={peer_url}")]).args(flags);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = spawn(command).context("cannot start etcd; install it with `scripts/setup --tests`")?;
        let mut etcd = Self { child, client, _peer: peer, dir };
        etcd.wait_healthy().await.with_context(|| format!("etcd did not start:\n{}", etcd.log()))?;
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
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    async fn wait_healthy(&mut self) -> Result<()> {
        let exit = wait_until("etcd to be healthy", TIMEOUT, async || {
            if let Some(status) = self.child.try_wait()? {
                return Ok(Some(status));
            }
            match http_get(&self.address(), "/health").await? {
                health if health.status == 200 => Ok(None),
                health => bail!("{health:?}"),
            }
        });
        exit.await?.map_or(Ok(()), |status| bail!("it exited with {status}"))
    }
}

impl Drop for ReferenceEtcd {
    fn drop(&mut self) {
        // These fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
