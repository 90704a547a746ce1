//! A TCP proxy that can stall after forwarding a number of bytes to the server, pause either direction, and cut its
//! connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub struct Proxy {
    pub address: String,
    /// Bytes that may still pass towards the server.
    allowance: Arc<AtomicU64>,
    /// Incrementing this closes all existing connections.
    generation: Arc<watch::Sender<u64>>,
    held: Arc<watch::Sender<Held>>,
    task: tokio::task::JoinHandle<()>,
}

/// The directions that are paused.
#[derive(Debug, Clone, Copy, Default)]
pub struct Held {
    pub requests: bool,
    pub responses: bool,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Proxy {
    pub async fn start(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let allowance = Arc::new(AtomicU64::new(u64::MAX));
        let generation = Arc::new(watch::Sender::new(0));
        let held = Arc::new(watch::Sender::new(Held::default()));
        let bytes = Arc::clone(&allowance);
        let cut = Arc::clone(&generation);
        let holds = Arc::clone(&held);
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(&target).await else { continue };
                tokio::spawn(run(client, server, Arc::clone(&bytes), cut.subscribe(), holds.subscribe()));
            }
        });
        Self { address, allowance, generation, held, task }
    }

    /// Closes all connections. New connections work normally.
    pub fn cut(&self) {
        self.allowance.store(u64::MAX, Ordering::SeqCst);
        self.generation.send_modify(|n| *n += 1);
    }

    /// Pauses or resumes each direction.
    pub fn hold(&self, held: Held) {
        self.held.send_replace(held);
    }

    /// Forwards about this many more bytes to the server, then stalls until the next cut.
    pub fn hold_after(&self, bytes: u64) {
        self.allowance.store(bytes, Ordering::SeqCst);
    }
}

async fn run(
    client: TcpStream,
    server: TcpStream,
    allowance: Arc<AtomicU64>,
    mut cut: watch::Receiver<u64>,
    held: watch::Receiver<Held>,
) {
    let mut requests = held.clone();
    let mut responses = held;
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let up = async {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let n = from_client.read(&mut buffer).await.unwrap_or(0);
            let left = allowance.load(Ordering::SeqCst);
            if left < n as u64 {
                std::future::pending::<()>().await;
            }
            if left != u64::MAX {
                allowance.store(left - n as u64, Ordering::SeqCst);
            }
            let _ = requests.wait_for(|held| !held.requests).await;
            if n == 0 || to_server.write_all(&buffer[..n]).await.is_err() {
                return;
            }
        }
    };
    let down = async {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(n @ 1..) = from_server.read(&mut buffer).await {
            let _ = responses.wait_for(|held| !held.responses).await;
            if to_client.write_all(&buffer[..n]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = up => {}
        () = down => {}
        _ = cut.changed() => {}
    }
}
