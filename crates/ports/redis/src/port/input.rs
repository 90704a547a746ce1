//! Reads a connection's commands. Every function here is cancel-safe.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{BufMut, Bytes};
use drover_resp::{Limit, Parser, ProtocolError};
use futures::FutureExt;
use tokio::io::{AsyncReadExt, ReadHalf};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::budget::InputBudget;
use super::progress::ProgressTimer;
use super::read_ahead::ReadAhead;
use super::{End, Limits, NO_MEMORY, PROTOCOL_ERROR, SLOW_CLIENT, Stream};
use crate::Error;

pub(super) const READ_BYTES: usize = 16 << 10;
/// The most input that is parsed before memory is charged again. The longest inline command must fit.
const PARSE_BYTES: usize = 64 << 10;
/// [`Input::receive`] adds no further command once those that it has parsed take this much memory.
const BATCH_BYTES: usize = 512 << 10;
/// How much input is assumed to wait in a socket that could not be read to its end.
const UNREAD_BYTES: u64 = 1 << 20;
const TOO_SLOW: Error = Error::fixed(
    "LOADING the command arrived too slowly while this node needed its memory (server.slow_client_timeout_ms); \
     nothing was changed",
);

pub(super) struct Input {
    buffer: Buffer,
    parser: Parser,
    /// A protocol error, which is reported after the commands before it have run.
    malformed: Option<ProtocolError>,
    /// The memory of the commands that were handed out.
    batch_bytes: usize,
    /// The offsets in the stream of the latest whole command.
    last_command: Range<u64>,
    /// The size limit of the latest call to [`Input::receive`].
    limit: Limit,
    /// The deadline for all of one command's waits for memory. It is not renewed, so a stalled command times out before
    /// those that are queued behind it.
    memory_deadline: Option<Instant>,
    budget: InputBudget,
    progress: ProgressTimer,
    limits: Limits,
}

struct Buffer {
    reader: ReadHalf<Stream>,
    bytes: Vec<u8>,
    /// How many of `bytes` are parsed.
    parsed: usize,
    /// How many bytes have been added to `bytes` in all.
    received: u64,
    /// The input that follows `bytes`.
    ahead: ReadAhead,
    has_ended: bool,
}

impl Buffer {
    /// Reads more input. An error counts as the end of the stream, so that the commands already received still run.
    async fn read(&mut self) -> usize {
        self.bytes.reserve(READ_BYTES);
        let bytes = match self.ahead.take(&mut self.bytes) {
            0 => self.reader.read_buf(&mut (&mut self.bytes).limit(READ_BYTES)).await.unwrap_or(0),
            bytes => bytes,
        };
        self.has_ended |= bytes == 0;
        self.received += bytes as u64;
        bytes
    }

    fn advance(&mut self, bytes: usize) {
        self.parsed += bytes;
        if self.parsed > self.bytes.len() / 2 {
            self.bytes.drain(..std::mem::take(&mut self.parsed));
            self.bytes.shrink_to(self.bytes.len() + 2 * READ_BYTES);
        }
    }
}

impl Input {
    pub fn new(reader: ReadHalf<Stream>, budget: InputBudget, ahead: ReadAhead, limits: Limits) -> Self {
        Self {
            buffer: Buffer { reader, bytes: Vec::new(), parsed: 0, received: 0, ahead, has_ended: false },
            parser: Parser::default(),
            malformed: None,
            batch_bytes: 0,
            last_command: 0..0,
            limit: Limit::Unauthenticated,
            memory_deadline: None,
            budget,
            progress: ProgressTimer::new(limits.slow_client_timeout),
            limits,
        }
    }

    /// Waits for a command, and adds those that have arrived with it.
    pub async fn receive(&mut self, commands: &mut VecDeque<Vec<Bytes>>, limit: Limit) -> Result<(), End> {
        self.limit = limit;
        while commands.is_empty() {
            if !self.budget.try_cover(self.memory_bytes()) {
                self.wait_for_memory().await?;
            }
            if !self.parse(commands) {
                self.wait_for_bytes().await?;
            }
        }
        // An unauthenticated client's commands are parsed one at a time, because `AUTH` changes the size limit.
        while limit != Limit::Unauthenticated
            && self.malformed.is_none()
            && self.budget.try_cover(self.memory_bytes())
            && self.batch_bytes + self.parser.memory_bytes() < BATCH_BYTES
            && (self.parse(commands) || (commands.len() > 1 && self.buffer.read().now_or_never() > Some(0)))
        {}
        Ok(())
    }

    /// Returns whether any input was used.
    fn parse(&mut self, commands: &mut VecDeque<Vec<Bytes>>) -> bool {
        let unparsed = &self.buffer.bytes[self.buffer.parsed..];
        if unparsed.is_empty() || self.malformed.is_some() {
            return false;
        }
        let offered = unparsed.len().min(PARSE_BYTES);
        let mut rest = &unparsed[..offered];
        match self.parser.parse(&mut rest, self.limit) {
            Ok(Some(command)) => {
                self.batch_bytes += Parser::memory_of(&command);
                commands.push_back(command);
                let after = unparsed.len() - offered + rest.len();
                self.last_command = self.last_command.end..self.buffer.received - after as u64;
            }
            Ok(None) => {}
            Err(error) => self.malformed = Some(error),
        }
        let used = offered - rest.len();
        self.buffer.advance(used);
        used > 0
    }

    async fn wait_for_memory(&mut self) -> Result<(), End> {
        let began = Instant::now();
        let deadline = *self.memory_deadline.get_or_insert(began + self.limits.memory_timeout);
        let covered = timeout_at(deadline, self.budget.cover_command(self.memory_bytes())).await;
        self.progress.extend(began.elapsed());
        if covered == Ok(true) { Ok(()) } else { Err(End::Refused(NO_MEMORY, self.budget.refuse().into())) }
    }

    async fn wait_for_bytes(&mut self) -> Result<(), End> {
        if let Some(error) = &self.malformed {
            return Err(End::Refused(PROTOCOL_ERROR, Error::new(error)));
        }
        if self.buffer.has_ended && self.buffer.ahead.bytes() == 0 {
            return Err(End::Closed);
        }
        if !self.budget.is_charged() {
            self.buffer.read().await;
        } else if self.progress.run(self.buffer.read().map(Ok)).await?.is_none() && self.budget.blocks_others() {
            return Err(End::Refused(SLOW_CLIENT, TOO_SLOW));
        }
        Ok(())
    }

    /// Frees the memory of the commands that were handed out.
    pub fn release(&mut self) {
        if std::mem::take(&mut self.batch_bytes) > 0 {
            self.budget.shrink(self.memory_bytes());
            self.progress.restart();
            self.memory_deadline = None;
        }
    }

    /// Reads a little ahead to detect a disconnection, and then cancels `left`. Also returns when reading further would
    /// need a memory charge.
    pub async fn watch(&mut self, left: &CancellationToken) {
        while !self.buffer.has_ended && !self.budget.is_charged() && self.buffer.bytes.len() < READ_BYTES / 4 {
            self.buffer.read().await;
        }
        if self.buffer.has_ended {
            left.cancel();
        }
    }

    /// Like [`Input::watch`], but reads on for as long as the node has memory for it.
    pub async fn read_ahead(&mut self, left: &CancellationToken) -> ! {
        let buffer = &mut self.buffer;
        while !buffer.has_ended {
            if buffer.bytes.len() < READ_BYTES {
                buffer.read().await;
            } else if self.limit == Limit::Unauthenticated {
                std::future::pending::<!>().await;
            } else {
                buffer.has_ended = buffer.ahead.read(&mut buffer.reader).await == 0;
            }
        }
        left.cancel();
        std::future::pending().await
    }

    /// Reads what has arrived, and returns how much more the client may already have sent.
    pub fn catch_up(&mut self, left: &CancellationToken) -> u64 {
        // A task that has used up its time slice would otherwise find any socket empty.
        tokio::task::unconstrained(self.watch(left)).now_or_never().map_or(0, |()| UNREAD_BYTES)
    }

    /// Whether any input has arrived after the latest whole command.
    pub fn has_more(&mut self) -> bool {
        // `watch` has not read ahead of a large command.
        self.buffer.received + self.buffer.ahead.bytes() > self.last_command.end
            || self.budget.is_charged() && self.buffer.read().now_or_never() > Some(0)
    }

    /// How many bytes have been read, or `None` if the stream has ended.
    pub fn offset(&self) -> Option<u64> {
        (!self.buffer.has_ended).then_some(self.buffer.received + self.buffer.ahead.bytes())
    }

    /// The offset at which the latest whole command starts.
    pub fn command_offset(&self) -> u64 {
        self.last_command.start
    }

    /// What a stalled connection has read ahead.
    pub fn ahead(&self) -> &ReadAhead {
        &self.buffer.ahead
    }

    /// Whether others wait for the memory of its current commands.
    pub fn blocks_others(&self) -> bool {
        self.budget.blocks_others()
    }

    pub fn into_reader(self) -> ReadHalf<Stream> {
        self.buffer.reader
    }

    fn memory_bytes(&self) -> usize {
        self.buffer.bytes.len() + self.parser.memory_bytes() + self.batch_bytes
    }
}
