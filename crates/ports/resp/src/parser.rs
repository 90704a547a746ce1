//! Reads commands, which are arrays of bulk strings or [inline](crate::inline) lines.

use bytes::Bytes;

use crate::line::{number, take_line};
use crate::{ProtocolError, inline};

/// The memory that an argument takes besides its bytes.
const ARGUMENT_BYTES: usize = 2 * size_of::<Bytes>();
/// The longest line that holds a length.
const HEADER_BYTES: usize = 32;
const INLINE_BYTES: usize = 64 << 10;
const UNAUTHENTICATED_ARGUMENTS: usize = 10;
const UNAUTHENTICATED_BYTES: usize = 16 << 10;

/// The largest command that a client may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// Enough to authenticate.
    Unauthenticated,
    /// This much [memory](Parser::memory_of).
    Bytes(usize),
}

impl Limit {
    fn bytes(self) -> usize {
        match self {
            Self::Unauthenticated => UNAUTHENTICATED_BYTES,
            Self::Bytes(bytes) => bytes,
        }
    }

    fn arguments(self) -> usize {
        match self {
            Self::Unauthenticated => UNAUTHENTICATED_ARGUMENTS,
            Self::Bytes(bytes) => bytes / ARGUMENT_BYTES,
        }
    }

    fn exceeded(self, kind: &str) -> ProtocolError {
        ProtocolError(match self {
            Self::Unauthenticated => format!("unauthenticated {kind} length"),
            Self::Bytes(bytes) => format!("invalid {kind} length; a command may take {bytes} bytes; it was not run"),
        })
    }
}

/// An incremental parser, which holds the part of a command that has arrived. Each argument gets its own allocation, so
/// keeping one does not pin a larger buffer.
#[derive(Debug, Default)]
pub struct Parser {
    arguments: Vec<Bytes>,
    /// The memory of `arguments`.
    bytes: usize,
    missing: usize,
    /// The length of the next argument, once its header is read.
    length: Option<usize>,
    partial: Vec<u8>,
}

impl Parser {
    /// The memory of a complete command.
    pub fn memory_of(command: &[Bytes]) -> usize {
        command.iter().map(|argument| ARGUMENT_BYTES + argument.len()).sum()
    }

    /// The memory of the incomplete command.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.partial.len()
    }

    /// Parses the next command, which is never empty, and advances `input` past the bytes that it used. Returns `None`
    /// if the command is incomplete; call again with the rest of `input`, which is below 64 KiB, and more bytes.
    ///
    /// # Errors
    /// If the input is malformed or exceeds `limit`. The connection must then close.
    pub fn parse(&mut self, input: &mut &[u8], limit: Limit) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        while self.missing == 0 {
            if input.first() == Some(&b'*') {
                let Some(count) = header(input, "invalid multibulk length")? else { return Ok(None) };
                self.missing = usize::try_from(count).unwrap_or(0);
                if self.missing > limit.arguments() {
                    return Err(limit.exceeded("multibulk"));
                }
                self.arguments.reserve_exact(self.missing.min(16));
            } else {
                let line = take_line(input, INLINE_BYTES.min(limit.bytes()), "too big inline request")?;
                match line.map(inline::split).transpose()? {
                    Some(words) if words.is_empty() => {}
                    Some(words) if words.len() > limit.arguments() => return Err(limit.exceeded("multibulk")),
                    words => return Ok(words),
                }
            }
        }
        while self.missing > 0 {
            let Some(argument) = self.argument(input, limit)? else { return Ok(None) };
            self.bytes += ARGUMENT_BYTES + argument.len();
            self.missing -= 1;
            self.arguments.push(argument);
        }
        self.bytes = 0;
        Ok(Some(std::mem::take(&mut self.arguments)))
    }

    fn argument(&mut self, input: &mut &[u8], limit: Limit) -> Result<Option<Bytes>, ProtocolError> {
        if self.length.is_none() {
            self.length = bulk_length(input)?;
        }
        let Some(length) = self.length else { return Ok(None) };
        if length.saturating_add(self.bytes + ARGUMENT_BYTES) > limit.bytes() {
            return Err(limit.exceeded("bulk"));
        }
        let have = self.partial.len();
        let lacking = length - self.partial.len();
        let (part, rest) = input.split_at(lacking.min(input.len()));
        if have + part.len() > self.partial.capacity() {
            self.partial.reserve_exact(have.clamp(part.len(), lacking));
        }
        self.partial.extend_from_slice(part);
        *input = rest;
        match input.split_off(..2) {
            None => Ok(None),
            Some(b"\r\n") => {
                self.length = None;
                Ok(Some(std::mem::take(&mut self.partial).into()))
            }
            Some(_) => Err("invalid CRLF in request".into()),
        }
    }
}

fn bulk_length(input: &mut &[u8]) -> Result<Option<usize>, ProtocolError> {
    const INVALID: &str = "invalid bulk length";
    if let Some(other) = input.first().filter(|first| **first != b'$') {
        return Err(ProtocolError(format!("expected '$', got '{}'", other.escape_ascii())));
    }
    header(input, INVALID)?.map(|length| usize::try_from(length).map_err(|_| INVALID.into())).transpose()
}

/// Reads the number after a type byte.
fn header(input: &mut &[u8], invalid: &str) -> Result<Option<i64>, ProtocolError> {
    take_line(input, HEADER_BYTES, invalid)?.map(|line| number(&line[1..]).ok_or_else(|| invalid.into())).transpose()
}
