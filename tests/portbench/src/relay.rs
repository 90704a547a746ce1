//! Delays TCP connections on loopback, so that a benchmark pays for round trips between nodes.
//!
//! It uses threads, because tokio's timers would round each half of a 1 ms round trip up to a millisecond or two.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Parser;

const READ_BYTES: usize = 64 << 10;
/// The reads in flight in one direction. Beyond them, the sender waits.
const MAX_READS: usize = 4_096;

/// Forwards each PORT + OFFSET to PORT, until it is killed.
#[derive(Parser)]
struct Options {
    /// What a round trip takes in addition
    #[arg(long)]
    delay_ms: u32,
    #[arg(long)]
    offset: u16,
    #[arg(required = true, value_name = "PORT")]
    ports: Vec<u16>,
}

fn main() -> Result<()> {
    let options = Options::parse();
    let (one_way, (failures, failed)) = (Duration::from_millis(options.delay_ms.into()) / 2, mpsc::channel());
    for port in options.ports {
        let own = port.checked_add(options.offset).context("a port plus --offset exceeds 65535")?;
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, own)).with_context(|| format!("cannot listen on port {own}"))?;
        let failures = failures.clone();
        thread::spawn(move || failures.send(serve(&listener, port, one_way)));
    }
    Ok(failed.recv()??)
}

fn serve(listener: &TcpListener, port: u16, one_way: Duration) -> io::Result<()> {
    loop {
        let (caller, _) = listener.accept()?;
        // The node may not have started yet. Its caller then sees the connection close.
        let Ok(node) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) else { continue };
        forward(caller.try_clone()?, node.try_clone()?, one_way)?;
        forward(node, caller, one_way)?;
    }
}

/// Keeps reading while earlier bytes wait, so that their delays overlap as on a long link.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (link, in_flight) = mpsc::sync_channel(MAX_READS);
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if link.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}
