//! Both directions of a connection.

use std::sync::Arc;
use std::time::Duration;

use drover_front::Memory;
use drover_resp::Protocol;
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::budget::InputBudget;
use super::input::Input;
use super::output::Output;
use super::read_ahead::ReadAhead;
use super::{End, SLOW_CLIENT, Server, Stream};
use crate::registry::Entry;

/// How long a connection must stall before its input is read ahead. Until then, TCP holds the client back at no cost.
const STALL: Duration = Duration::from_millis(50);
/// How long a closing connection may take to read its last replies, and then to stop sending.
const LINGER: Duration = Duration::from_secs(1);
/// A closing connection stops discarding input after this long without any.
const SILENCE: Duration = Duration::from_millis(100);

pub(super) struct Socket {
    pub input: Input,
    pub output: Output,
    slow_client_timeout: Duration,
}

impl Socket {
    pub fn new(stream: Stream, memory: &Memory, server: &Server) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let slow_client_timeout = server.limits.slow_client_timeout;
        let budget = InputBudget::new(memory.clone(), Arc::clone(&server.overdraft));
        let input = Input::new(reader, budget, ReadAhead::new(server.read_ahead.clone()), server.limits);
        Self { input, output: Output::new(writer, memory.clone(), slow_client_timeout), slow_client_timeout }
    }

    /// Writes the queued replies. Keeps reading meanwhile, because most libraries send a whole pipeline before they read.
    pub async fn flush(&mut self, entry: &Entry, left: &CancellationToken) -> Result<(), End> {
        loop {
            let reading = async {
                self.input.watch(left).await;
                sleep(STALL).await;
                self.input.read_ahead(left).await
            };
            let is_flushed = tokio::select! {
                biased;
                is_flushed = self.output.flush() => is_flushed?,
                () = entry.killed.cancelled() => return Err(End::Closed),
                never = reading => match never {},
            };
            if is_flushed {
                return Ok(());
            }
            self.check_stall(entry)?;
        }
    }

    /// Ends a connection that moves in neither direction while it keeps memory that is short.
    fn check_stall(&self, entry: &Entry) -> Result<(), End> {
        let ahead = self.input.ahead();
        let why = if ahead.has_grown_within(self.slow_client_timeout) {
            return Ok(());
        } else if ahead.blocks_others() {
            "the pipelines that clients send before they read have used up their memory"
        } else if self.output.blocks_others() {
            "it does not read its replies, and others need their memory"
        } else if self.input.blocks_others() {
            "it has stalled, and others need the memory of its commands"
        } else {
            return Ok(());
        };
        entry.log_cut_off(why);
        Err(End::Cut(SLOW_CLIENT))
    }

    /// While a command runs, writes the earlier replies and new invalidations, and cancels `left` if the client leaves.
    pub async fn drive_io(
        &mut self,
        entry: &Entry,
        left: &CancellationToken,
        protocol: Option<Protocol>,
    ) -> Result<!, End> {
        loop {
            self.flush(entry, left).await?;
            tokio::select! {
                message = entry.mailbox.next(protocol) => self.output.push(message, protocol.unwrap_or_default()),
                failed = self.watch(entry, left) => return failed,
            }
        }
    }

    async fn watch(&mut self, entry: &Entry, left: &CancellationToken) -> Result<!, End> {
        self.input.watch(left).await;
        loop {
            sleep(STALL).await;
            if entry.is_blocked() {
                // Buffer the blocked client's input, because a disconnection shows only after all of it has been read.
                let Err(_) = timeout(self.slow_client_timeout, self.input.read_ahead(left)).await;
                self.check_stall(entry)?;
            }
        }
    }

    /// Sends the last replies, within a bounded time.
    pub async fn close(self, end: End) {
        let mut reader = self.input.into_reader();
        let mut output = self.output;
        match end {
            End::Cut(SLOW_CLIENT) => return,
            End::Refused(_, error) => output.push(error.into(), Protocol::Resp2),
            End::Closed | End::ClosingWithPops | End::StoppingWithPops | End::Cut(_) => {}
        }
        if let Ok(Ok(())) = timeout(LINGER, output.close()).await {
            // Closing with unread input resets the connection, which would hide those replies.
            let mut ignored = vec![0; 16 << 10];
            let discarding = async { while let Ok(Ok(1..)) = timeout(SILENCE, reader.read(&mut ignored)).await {} };
            let _ = timeout(LINGER, discarding).await;
        }
    }
}
