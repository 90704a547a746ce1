//! Lets HTTP/2 requests have any `:authority`.
//!
//! gRPC clients send their target there, such as `a:2379,b:2379` or `#initially=[a:2379]`, and gRPC's own servers accept
//! it. The `h2` crate resets a request unless it names one host. No port reads the field, so its value is overwritten
//! before `h2` decodes it. This file finds the header blocks among the frames, and `fields` finds the value in them.
//!
//! # Invariants
//!
//! - Bytes are replaced in place. Nothing is buffered, no length changes, and the payload of other frames is not read.
//! - Nothing is validated here. `h2` still refuses a malformed frame or block.

mod fields;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use fields::Fields;
use tokio::io::{AsyncRead, ReadBuf};

use crate::socket::burst::Round;
use crate::socket::http::PREFACE;

// Frame types and flags, from RFC 9113, section 6.
const HEADERS: u8 = 0x1;
pub(super) const SETTINGS: u8 = 0x4;
const CONTINUATION: u8 = 0x9;
/// An unassigned type, which a receiver ignores.
const IGNORED: u8 = 0xff;
const ACK: u8 = 0x1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// The offset of the type in a frame's header. The flags follow it.
const TYPE_OFFSET: usize = 3;

/// The read half of a server's HTTP/2 connection, on which each `:authority` reads as a valid but meaningless host.
pub struct AnyAuthority<S> {
    stream: S,
    frames: Frames,
    round: Option<Round>,
}

impl<S> AnyAuthority<S> {
    /// Wraps a stream whose next bytes are the client's preface. With a `round`, it counts the frames, reads nothing
    /// while the round is over, and hides the acknowledgements of the settings that `advertise` adds.
    pub(super) fn new(stream: S, round: Option<Round>) -> Self {
        Self { stream, frames: Frames { hides_acks: round.is_some(), ..Frames::new() }, round }
    }
}

/// The frame parser's position in the bytes from the client.
#[derive(Default)]
struct Frames {
    /// The first `header_bytes` of the next frame's header.
    header: [u8; 9],
    header_bytes: usize,
    /// The offsets of the current payload that have not arrived yet.
    unread: Range<usize>,
    /// The offsets of the current payload that hold fields.
    block: Range<usize>,
    /// The next byte is the length of the padding.
    awaits_padding: bool,
    fields: Fields,
    /// The frames that began in the current read.
    begun: usize,
    hides_acks: bool,
    /// The client has acknowledged the settings of `h2` itself.
    has_acked: bool,
}

impl Frames {
    fn new() -> Self {
        Self { unread: 0..PREFACE.len(), ..Self::default() }
    }

    fn rewrite(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let count = if self.unread.is_empty() { self.read_header(bytes) } else { self.rewrite_payload(bytes) };
            bytes = &mut bytes[count..];
        }
    }

    /// Makes `h2` ignore the current frame if it acknowledges settings. `bytes` is the newest part of its header. An
    /// empty `SETTINGS` frame whose flags have not arrived yet counts too, since it could change nothing.
    fn hide_ack(&self, bytes: &mut [u8]) {
        if let Some(at) = TYPE_OFFSET.checked_sub(self.header_bytes)
            && at < bytes.len()
            && self.header.starts_with(&[0, 0, 0, SETTINGS])
            && bytes.get(at + 1).is_none_or(|flags| flags & ACK != 0)
        {
            bytes[at] = IGNORED;
        }
    }

    fn read_header(&mut self, bytes: &mut [u8]) -> usize {
        let count = bytes.len().min(self.header.len() - self.header_bytes);
        self.header[self.header_bytes..][..count].copy_from_slice(&bytes[..count]);
        if self.hides_acks && self.has_acked {
            self.hide_ack(&mut bytes[..count]);
        }
        self.header_bytes += count;
        if self.header_bytes == self.header.len() {
            let [high, middle, low, kind, flags, ..] = self.header;
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            self.header_bytes = 0;
            self.unread = 0..length;
            self.begun += 1;
            self.has_acked |= kind == SETTINGS && flags & ACK != 0;
            self.awaits_padding = kind == HEADERS && flags & PADDED != 0;
            self.block = match kind {
                HEADERS => {
                    self.fields = Fields::default();
                    usize::from(self.awaits_padding) + PRIORITY_BYTES * usize::from(flags & PRIORITY != 0)..length
                }
                CONTINUATION => 0..length,
                _ => 0..0,
            };
        }
        count
    }

    fn rewrite_payload(&mut self, bytes: &mut [u8]) -> usize {
        if std::mem::take(&mut self.awaits_padding) {
            self.block.end = self.block.end.saturating_sub(bytes[0].into());
        }
        let count = bytes.len().min(self.unread.len());
        let [start, end] = [self.block.start, self.block.end].map(|at| at.saturating_sub(self.unread.start).min(count));
        self.fields.rewrite(&mut bytes[start.min(end)..end]);
        self.unread.start += count;
        count
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.round.as_ref().is_some_and(Round::is_over) {
            return Poll::Pending;
        }
        let start = into.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, into))?;
        self.frames.rewrite(&mut into.filled_mut()[start..]);
        let frames = std::mem::take(&mut self.frames.begun);
        self.round.iter().for_each(|round| round.count(frames));
        Poll::Ready(Ok(()))
    }
}
