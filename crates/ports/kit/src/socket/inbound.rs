//! Reads the messages of a request body, and charges each to the memory budget before buffering it.
//!
//! A message that does not fit is refused unread. Making it wait would save no memory, because HTTP/2 buffers a whole
//! flow control window of an unread stream. Only an established gRPC stream may wait, and it is charged for its window
//! meanwhile.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use drover_front::Received;
use drover_types::{Error, Reason};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};

use crate::socket::Flow;
use crate::socket::burst::BufferedBody;
use crate::socket::flow::MIN_PROGRESS_BYTES;
use crate::socket::grpc::HEADER_BYTES;

/// How long a client may keep sending a body that nothing reads.
const LINGER: Duration = Duration::from_secs(10);
const TRUNCATED: ReadError = ReadError::Malformed("the stream ends inside it");

/// Why a message was not read. Each port must map every cause, so the list is exhaustive.
#[derive(Debug)]
pub enum ReadError {
    /// The framing is wrong.
    Malformed(&'static str),
    /// The message exceeds the limit.
    Oversized {
        /// The declared size, or the size so far.
        bytes: usize,
        /// The largest allowed size.
        limit: usize,
    },
    /// The node lacks the memory.
    Overloaded(Error),
    /// The connection failed, or the client cancelled the request.
    Broken(hyper::Error),
}

/// The body of a request.
pub struct Inbound {
    flow: Arc<Flow>,
    /// `None` after its end.
    body: Option<BufferedBody>,
    /// Received bytes that are not part of a message yet.
    unread: Bytes,
    may_wait: bool,
    lingers: bool,
    /// The bytes that `next_part` has recently returned, and the time spent waiting for them. They show whether the
    /// client is slow.
    pace: Option<(usize, Duration)>,
}

impl Inbound {
    /// Wraps a body without reading it. On HTTP/2, call it before waiting for anything, so that the connection can
    /// buffer what arrives meanwhile.
    pub fn new(flow: Arc<Flow>, body: Incoming) -> Self {
        let body = flow.bodies.add(body);
        Self { flow, body: Some(body), unread: Bytes::new(), may_wait: false, lingers: false, pace: None }
    }

    /// Keeps reading and discarding the rest of the body after this value is dropped. Otherwise HTTP/1 closes the
    /// connection, and a client that is still sending never sees the response.
    pub fn linger(&mut self) {
        self.lingers = true;
    }

    /// Lets further gRPC messages wait for memory.
    pub fn allow_waiting(&mut self) {
        self.may_wait = true;
    }

    /// Reads the next gRPC message, including its header.
    ///
    /// # Errors
    /// The body is then unusable.
    pub async fn next_grpc(&mut self, limit: usize) -> Result<Option<(Vec<u8>, Received)>, ReadError> {
        if !self.has_data().await? {
            return Ok(None);
        }
        // Most reads fit without a second allocation.
        let mut message = Vec::with_capacity(128);
        self.fill(&mut message, HEADER_BYTES).await?;
        if message[0] != 0 {
            return Err(ReadError::Malformed("compression is not supported"));
        }
        let bytes = (&message[1..]).get_u32() as usize;
        if bytes > limit {
            return Err(ReadError::Oversized { bytes, limit });
        }
        let total = HEADER_BYTES + bytes;
        let charge = self.flow.receive(total, self.may_wait).await.map_err(ReadError::Overloaded)?;
        message.reserve_exact(bytes);
        while message.len() < total {
            let due = total.min(message.len() + MIN_PROGRESS_BYTES);
            match timeout(self.flow.slow_client_timeout, self.fill(&mut message, due)).await {
                Ok(filled) => filled?,
                Err(_) => self.tolerate_slowness()?,
            }
        }
        Ok(Some((message, charge)))
    }

    /// Skips white space, and reads a message without a length prefix, such as a JSON object. `end_in` is called once
    /// for each part that arrives, and returns the offset in it at which the message ends, if it does.
    ///
    /// # Errors
    /// The body is then unusable.
    pub async fn next_text<E: From<ReadError>>(
        &mut self,
        limit: usize,
        mut end_in: impl FnMut(&[u8]) -> Result<Option<usize>, E>,
    ) -> Result<Option<(Vec<u8>, Received)>, E> {
        while self.unread.first().is_none_or(u8::is_ascii_whitespace) {
            if !self.has_data().await? {
                return Ok(None);
            }
            self.unread.advance(self.unread.len() - self.unread.trim_ascii_start().len());
        }
        let mut message = Vec::new();
        let mut charge = None;
        let mut due = 0;
        let mut deadline = Instant::now();
        loop {
            let end = end_in(&self.unread)?;
            let part = self.unread.split_to(end.unwrap_or(self.unread.len()));
            let bytes = message.len() + part.len();
            self.reserve(&mut message, &mut charge, bytes, limit)?;
            message.extend_from_slice(&part);
            if end.is_some() {
                return Ok(charge.map(|charge| (message, charge)));
            }
            if bytes >= due {
                due = bytes + MIN_PROGRESS_BYTES;
                deadline = Instant::now() + self.flow.slow_client_timeout;
            }
            match timeout_at(deadline, self.has_data()).await {
                Ok(has_data) => has_data?.then_some(()).ok_or(TRUNCATED)?,
                Err(_) => {
                    self.tolerate_slowness()?;
                    due = 0;
                }
            }
        }
    }

    /// Reads the whole body as one message. Returns `None` if it is empty.
    ///
    /// # Errors
    /// The body is then unusable.
    pub async fn whole(&mut self, limit: usize) -> Result<Option<(Vec<u8>, Received)>, ReadError> {
        let mut message = Vec::new();
        let mut charge = None;
        let declared = self.body.as_ref().map_or(0, |body| body.size_hint().lower());
        self.reserve(&mut message, &mut charge, usize::try_from(declared).unwrap_or(usize::MAX), limit)?;
        let mut due = 0;
        let mut deadline = Instant::now();
        loop {
            if message.len() >= due {
                due = message.len() + MIN_PROGRESS_BYTES;
                deadline = Instant::now() + self.flow.slow_client_timeout;
            }
            let Ok(has_data) = timeout_at(deadline, self.has_data()).await else {
                self.tolerate_slowness()?;
                due = 0;
                continue;
            };
            if !has_data? {
                return Ok(charge.map(|charge| (message, charge)));
            }
            let bytes = message.len() + self.unread.len();
            self.reserve(&mut message, &mut charge, bytes, limit)?;
            message.extend_from_slice(&std::mem::take(&mut self.unread));
        }
    }

    /// Reads the next bytes of a streamed body without charging them. The port must account for its own buffer.
    ///
    /// # Errors
    /// The body is then unusable.
    pub async fn next_part(&mut self) -> Result<Option<Bytes>, ReadError> {
        self.next_part_with(|| false).await
    }

    /// Like [`Inbound::next_part`], but also refuses a slow client if `is_needed` reports that others wait for its buffer.
    ///
    /// # Errors
    /// The body is then unusable.
    pub async fn next_part_with(&mut self, is_needed: impl Fn() -> bool) -> Result<Option<Bytes>, ReadError> {
        // Measure only the time spent waiting here, so that the server's own delays do not make the client look slow.
        let mut pace = self.pace.filter(|(bytes, _)| *bytes < MIN_PROGRESS_BYTES);
        loop {
            let (bytes, waited) = pace.take().unwrap_or_default();
            let start = Instant::now();
            match timeout(self.flow.slow_client_timeout.saturating_sub(waited), self.has_data()).await {
                Ok(has_data) => {
                    return Ok(has_data?.then(|| {
                        self.pace = Some((bytes + self.unread.len(), waited + start.elapsed()));
                        std::mem::take(&mut self.unread)
                    }));
                }
                Err(_) if is_needed() || self.flow.memory.backlog().is_exhausted() => return Err(too_slow()),
                Err(_) => self.tolerate_slowness()?,
            }
        }
    }

    /// Whether [`Inbound::next_part`] has returned any bytes.
    pub fn has_parts(&self) -> bool {
        self.pace.is_some()
    }

    /// Grows a message's capacity and its charge to at least `bytes`.
    fn reserve(
        &self,
        message: &mut Vec<u8>,
        charge: &mut Option<Received>,
        bytes: usize,
        limit: usize,
    ) -> Result<(), ReadError> {
        if bytes > limit {
            return Err(ReadError::Oversized { bytes, limit });
        }
        if bytes > message.capacity() {
            let capacity = (2 * message.capacity()).clamp(bytes, limit);
            // Release the old charge first, so that the message does not count twice.
            *charge = None;
            *charge = Some(self.flow.memory.receive(capacity).map_err(ReadError::Overloaded)?);
            message.reserve_exact(capacity - message.len());
        }
        Ok(())
    }

    fn tolerate_slowness(&self) -> Result<(), ReadError> {
        if self.flow.memory.are_requests_exhausted() { Err(too_slow()) } else { Ok(()) }
    }

    /// Extends `message` to `length` bytes. Loses nothing if it is cancelled.
    async fn fill(&mut self, message: &mut Vec<u8>, length: usize) -> Result<(), ReadError> {
        while message.len() < length {
            if !self.has_data().await? {
                return Err(TRUNCATED);
            }
            message.extend_from_slice(&self.unread.split_to(self.unread.len().min(length - message.len())));
        }
        Ok(())
    }

    /// Waits for more bytes. Returns false at the end of the stream.
    async fn has_data(&mut self) -> Result<bool, ReadError> {
        while self.unread.is_empty() {
            let Some(body) = &mut self.body else { return Ok(false) };
            match body.frame().await {
                Some(frame) => self.unread = frame.map_err(ReadError::Broken)?.into_data().unwrap_or_default(),
                None => self.body = None,
            }
        }
        Ok(true)
    }
}

fn too_slow() -> ReadError {
    let message = "the request arrived too slowly while this node needed its memory (server.slow_client_timeout_ms); \
                   nothing was changed, try again later";
    ReadError::Overloaded(Error::definite(Reason::Overloaded, message))
}

impl Drop for Inbound {
    fn drop(&mut self) {
        if let Some(mut body) = self.body.take_if(|body| self.lingers && !body.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(timeout(LINGER, async move { while let Some(Ok(_)) = body.frame().await {} }));
        }
    }
}
