//! Makes MinIO treat conditions as Ceph's gateway does.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::Minio;

/// A proxy that refuses every PUT with a quoted ETag in its If-Match. It listens until the process ends.
#[derive(Debug)]
pub struct CephProxy {
    endpoint: String,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    refusals: AtomicUsize,
    listings: AtomicUsize,
}

impl CephProxy {
    /// Starts a proxy for a server without TLS.
    ///
    /// # Panics
    /// If no port is free.
    pub fn start(minio: &Minio) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let endpoint = format!("http://{}", listener.local_addr().expect("the listener is bound"));
        let server = minio.endpoint().strip_prefix("http://").expect("the server has no TLS").to_owned();
        let counts = Arc::new(Counts::default());
        let counter = Arc::clone(&counts);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = server.clone();
                let counter = Arc::clone(&counter);
                // The client sees a failure as a closed connection.
                thread::spawn(move || relay(&client, &server, &counter));
            }
        });
        Self { endpoint, counts }
    }

    /// `http://127.0.0.1:PORT`.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// How many requests it has refused.
    pub fn refusals(&self) -> usize {
        self.counts.refusals.load(Ordering::SeqCst)
    }

    /// How many listings it has passed on.
    pub fn listings(&self) -> usize {
        self.counts.listings.load(Ordering::SeqCst)
    }
}

/// Serves one request, and closes the connection. Signed headers pass unchanged.
fn relay(mut client: &TcpStream, server: &str, counts: &Counts) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let lower = head.to_ascii_lowercase();
    let header = |name: &str| lower.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let mut body = vec![0; header("content-length:").map_or(Ok(0), str::parse).map_err(io::Error::other)?];
    reader.read_exact(&mut body)?;
    if head.starts_with("PUT ") && header("if-match:").is_some_and(|e_tag| e_tag.starts_with('"')) {
        counts.refusals.fetch_add(1, Ordering::SeqCst);
        client.write_all(b"HTTP/1.1 412 Precondition Failed\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?;
    } else {
        counts.listings.fetch_add(head.contains("list-type=2").into(), Ordering::SeqCst);
        let mut server = TcpStream::connect(server)?;
        server.write_all(&[head.trim_end().as_bytes(), b"\r\nconnection: close\r\n\r\n", &body].concat())?;
        io::copy(&mut server, &mut client)?;
    }
    client.shutdown(Shutdown::Both)
}
