//! Watches, locks and elections through the Rust client and the command line.

mod keyspaces;
mod locks;
mod readme;
mod turns;
mod watches;

use std::process::Stdio;

use drover_client::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::cli::Cli;
use crate::upgrade::{OWN_VERSION, cluster_version};

async fn start(builder: ClusterBuilder) -> (Cluster, Client, Cli) {
    let cluster = builder.start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let cli = Cli::of(&cluster);
    cluster_version(&client, OWN_VERSION).await;
    (cluster, client, cli)
}

/// Fails the test instead of waiting forever.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.unwrap()
}

/// A command in the background.
struct Running {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Running {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        Self { lines: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    async fn line(&mut self) -> String {
        soon(self.lines.next_line()).await.unwrap().unwrap()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.child.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
    }

    /// Waits until every process that inherited its output has ended without printing more. Returns the exit code.
    async fn end(mut self) -> Option<i32> {
        assert_eq!(soon(self.lines.next_line()).await.unwrap(), None);
        self.child.wait().await.unwrap().code()
    }
}
