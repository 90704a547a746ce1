//! Charges one connection's bodies to the memory budget, and detects a client that has stopped reading.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::budget::Charge;
use drover_front::{Connection, Memory, Received};
use drover_types::Error;
use tokio::sync::Semaphore;

use crate::socket::burst::Bodies;
use crate::socket::outbound::Progress;
use crate::socket::{Chunk, HttpSettings, Streams};

/// A client is slow if it transfers less than this per `server.slow_client_timeout_ms`.
pub const MIN_PROGRESS_BYTES: usize = 256 << 10;
/// How many streams of a connection may wait for request memory. Their unread data fills at most half of the
/// connection's flow control window, which is at least four times a stream's. The requests that hold the memory can
/// therefore still arrive and finish.
const WAITING_STREAMS: usize = 2;

/// The memory accounting that the request and response bodies of one connection share. It may outlive the socket, since
/// it does not count towards the connection limit.
pub struct Flow {
    pub(super) memory: Memory,
    pub(super) slow_client_timeout: Duration,
    stream_window_bytes: usize,
    reads_ahead: bool,
    progress: Arc<Progress>,
    waiting_streams: Semaphore,
    streams: Streams,
    pub(super) bodies: Bodies,
    pub(super) round_frames: usize,
}

impl Flow {
    /// Creates the flow of the connection that holds `slot`.
    pub fn new(slot: &Connection, settings: &HttpSettings) -> Arc<Self> {
        Arc::new(Self {
            memory: slot.memory().clone(),
            slow_client_timeout: settings.slow_client_timeout,
            stream_window_bytes: settings.stream_window_bytes,
            reads_ahead: settings.reads_ahead,
            progress: Arc::default(),
            waiting_streams: Semaphore::new(WAITING_STREAMS),
            streams: settings.streams.connect(slot.memory().clone()),
            bodies: Bodies::new(settings.stream_window_bytes),
            round_frames: settings.round_frames,
        })
    }

    /// The connection's access to the memory budget.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// The limits on the connection's concurrent requests.
    pub fn streams(&self) -> &Streams {
        &self.streams
    }

    /// Wraps response bytes that `charges` cover.
    pub fn chunk(&self, bytes: Bytes, charges: Vec<Charge>) -> Chunk {
        Chunk::new(&self.progress, bytes, charges)
    }

    /// Wraps response bytes with the charge `reserved`, or else with a new one that is taken without waiting.
    pub fn charge(&self, bytes: Bytes, reserved: Option<Charge>) -> Chunk {
        let charge = reserved.unwrap_or_else(|| self.memory.charge_response(bytes.len()));
        self.chunk(bytes, vec![charge])
    }

    pub(super) async fn receive(&self, bytes: usize, may_wait: bool) -> Result<Received, Error> {
        match may_wait.then(|| self.waiting_streams.try_acquire()) {
            Some(Ok(_waiting)) => self.memory.receive_or_wait(bytes, self.stream_window_bytes).await,
            Some(Err(_)) | None => self.memory.receive(bytes),
        }
    }

    /// Runs a connection until it ends, is evicted for a new connection, or stalls while the node needs its memory.
    pub async fn supervise(&self, slot: &Connection, serving: impl Future<Output = io::Result<()>>) {
        tokio::select! {
            biased;
            () = slot.replaced() => {}
            ended = serving => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "a connection failed");
                }
            }
            () = self.blocks_others() => {
                tracing::info!("closing the connection of a client that does not read, because memory is exhausted");
                slot.record_close("slow_client");
            }
        }
    }

    /// Completes when the client has stopped reading and the node needs the memory of its responses.
    async fn blocks_others(&self) {
        let holds_requests = || self.reads_ahead && self.memory.are_requests_exhausted();
        self.stalls_while(|| holds_requests() || self.memory.are_responses_exhausted()).await;
    }

    /// Completes when the client has stopped reading and `is_needed` reports that others wait for its memory.
    pub async fn stalls_while(&self, is_needed: impl Fn() -> bool) {
        loop {
            let due = self.progress.due();
            tokio::time::sleep(self.slow_client_timeout).await;
            if self.progress.sent() < due && is_needed() {
                return;
            }
        }
    }
}
