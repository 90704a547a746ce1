//! The process of another system's server.

use std::fs::File;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::cluster::{TIMEOUT, spawn};
use crate::wait::wait_until;

/// Dropping it kills the process and deletes its data.
#[derive(Debug)]
pub(crate) struct Reference {
    child: Child,
    dir: TempDir,
}

impl Reference {
    /// Runs `command` in a new directory, and waits until `ready` succeeds. It is given the log so far.
    pub async fn start(mut command: Command, ready: impl AsyncFn(String) -> Result<()>) -> Result<Self> {
        let name = command.get_program().display().to_string();
        let dir = TempDir::with_prefix(format!("drover-{name}-"))?;
        let log = File::create(dir.path().join("log"))?;
        command.current_dir(&dir).env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = spawn(command).context(format!("cannot start {name}; install it with `scripts/setup --tests`"))?;
        let mut server = Self { child, dir };
        let exit = wait_until(&name, TIMEOUT, async || match server.child.try_wait()? {
            Some(status) => Ok(Some(status)),
            None => ready(server.log()).await.map(|()| None),
        });
        match exit.await {
            Ok(None) => Ok(server),
            Ok(Some(status)) => bail!("{name} exited with {status}:\n{}", server.log()),
            Err(error) => bail!("{error}:\n{}", server.log()),
        }
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        // These fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
