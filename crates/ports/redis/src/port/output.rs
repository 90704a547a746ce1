//! Writes a connection's replies.

use std::io;
use std::time::Duration;

use drover_front::Memory;
use drover_front::budget::{Charge, SMALL_BYTES};
use drover_resp::{Encoder, Protocol};
use futures::TryFutureExt;
use tokio::io::{AsyncWriteExt, WriteHalf};

use super::Stream;
use super::progress::ProgressTimer;
use crate::Reply;

const WRITE_BYTES: usize = 64 << 10;

pub(super) struct Output {
    writer: WriteHalf<Stream>,
    encoder: Encoder,
    encoded: Vec<u8>,
    /// The memory of the replies since the last flush, and how much of it `charges` cover.
    queued_bytes: usize,
    charged_bytes: usize,
    charges: Vec<Charge>,
    memory: Memory,
    progress: ProgressTimer,
}

impl Output {
    pub fn new(writer: WriteHalf<Stream>, memory: Memory, slow_client_timeout: Duration) -> Self {
        let (encoder, encoded, queued_bytes, charged_bytes, charges) = Default::default();
        Self {
            writer,
            encoder,
            encoded,
            queued_bytes,
            charged_bytes,
            charges,
            memory,
            progress: ProgressTimer::new(slow_client_timeout),
        }
    }

    /// Queues a reply. Its command has run, so it cannot wait for memory. The charge holds back later commands instead.
    pub fn push(&mut self, reply: Reply, protocol: Protocol) {
        self.queued_bytes += reply.memory_bytes();
        if self.queued_bytes > self.charged_bytes + SMALL_BYTES {
            self.charges.push(self.memory.charge_computed_response(self.queued_bytes - self.charged_bytes));
            self.charged_bytes = self.queued_bytes;
        }
        self.encoder.push(reply, protocol);
        self.encoder.fill(&mut self.encoded, WRITE_BYTES);
    }

    /// Whether to flush before producing more replies.
    pub fn is_full(&self) -> bool {
        self.queued_bytes >= WRITE_BYTES
    }

    pub fn blocks_others(&self) -> bool {
        !self.charges.is_empty() && (self.memory.are_responses_exhausted() || self.memory.are_requests_exhausted())
    }

    /// Writes all replies, or returns false if the client is slow. It is cancel-safe.
    pub async fn flush(&mut self) -> io::Result<bool> {
        if self.queued_bytes == 0 {
            return Ok(true);
        }
        while !self.encoded.is_empty() {
            match self.progress.run(self.writer.write(&self.encoded)).await? {
                None => return Ok(false),
                Some(0) => return Err(io::ErrorKind::WriteZero.into()),
                Some(written) => drop(self.encoded.drain(..written)),
            }
            self.encoder.fill(&mut self.encoded, WRITE_BYTES);
        }
        if self.progress.run(self.writer.flush().map_ok(|()| 0)).await?.is_none() {
            return Ok(false);
        }
        if !self.charges.is_empty() {
            (self.encoder, self.encoded, self.charges) = Default::default();
        }
        self.queued_bytes = 0;
        self.charged_bytes = 0;
        self.progress.restart();
        Ok(true)
    }

    /// Writes all replies, and ends the stream. The caller must apply a timeout.
    pub async fn close(mut self) -> io::Result<()> {
        while !self.flush().await? {}
        self.writer.shutdown().await
    }
}
