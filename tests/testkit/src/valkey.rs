//! A real Valkey on loopback, to compare Drover with and to import from.

use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::cluster::Port;
use crate::reference::Reference;

/// A standalone Valkey that saves nothing. Dropping it kills the process.
#[derive(Debug)]
pub struct ReferenceValkey {
    _process: Reference,
    port: Port,
}

impl ReferenceValkey {
    /// Starts `valkey-server` from the `PATH` with additional `flags`, and waits until it serves.
    ///
    /// # Errors
    /// If it is not installed or does not start.
    pub async fn start(flags: &[&str]) -> Result<Self> {
        Self::start_program("valkey-server", flags).await
    }

    /// Like [`ReferenceValkey::start`], with Redis 7.0, whose replies Drover follows.
    ///
    /// # Errors
    /// If it is not installed or does not start.
    pub async fn start_redis(flags: &[&str]) -> Result<Self> {
        Self::start_program("redis-server", flags).await
    }

    async fn start_program(program: &str, flags: &[&str]) -> Result<Self> {
        let port = Port::take()?;
        let address: SocketAddr = port.address().parse()?;
        let mut command = Command::new(program);
        command.args(["--bind", &address.ip().to_string(), "--port", &address.port().to_string()]);
        command.args(["--save", ""]).args(flags);
        let ready = async |log: String| {
            ensure!(log.contains("Ready to accept connections"), "it is starting");
            Ok(())
        };
        Ok(Self { _process: Reference::start(command, ready).await?, port })
    }

    /// The address, as `host:port`.
    pub fn address(&self) -> String {
        self.port.address()
    }
}
