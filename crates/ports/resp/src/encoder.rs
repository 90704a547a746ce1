//! Writes replies and commands.

use std::collections::VecDeque;
use std::vec;

use bytes::{Buf, Bytes};

use crate::{Reply, format_double};

/// The version that a connection speaks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The version of a new connection.
    #[default]
    Resp2 = 2,
    /// The version after `HELLO 3`.
    Resp3 = 3,
}

/// Encodes replies incrementally. A reply that shares one value many times can be far larger on the wire than in
/// memory.
#[derive(Debug, Default)]
pub struct Encoder {
    /// What remains to be written, in order.
    parts: VecDeque<(Part, Protocol)>,
}

#[derive(Debug)]
enum Part {
    Reply(Reply),
    Items(vec::IntoIter<Reply>),
    Pairs(vec::IntoIter<(Reply, Reply)>),
    /// The rest of a bulk string.
    Body(Bytes),
}

impl Encoder {
    /// Queues a reply.
    pub fn push(&mut self, reply: Reply, protocol: Protocol) {
        self.parts.push_back((Part::Reply(reply), protocol));
    }

    /// Whether all replies are written.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Appends to `out` until all replies are written or it has `limit` bytes, which it exceeds by at most a line.
    pub fn fill(&mut self, out: &mut Vec<u8>, limit: usize) {
        while out.len() < limit {
            let Some((part, protocol)) = self.parts.pop_front() else { return };
            let mut prepend = |part| self.parts.push_front((part, protocol));
            match part {
                Part::Reply(reply) => begin(reply, protocol, out).into_iter().for_each(prepend),
                Part::Items(mut items) => {
                    let Some(item) = items.next() else { continue };
                    prepend(Part::Items(items));
                    prepend(Part::Reply(item));
                }
                Part::Pairs(mut pairs) => {
                    let Some((key, value)) = pairs.next() else { continue };
                    prepend(Part::Pairs(pairs));
                    prepend(Part::Reply(value));
                    prepend(Part::Reply(key));
                }
                Part::Body(mut body) => {
                    let length = body.len().min(limit - out.len());
                    out.extend_from_slice(&body[..length]);
                    body.advance(length);
                    if body.is_empty() { out.extend_from_slice(b"\r\n") } else { prepend(Part::Body(body)) }
                }
            }
        }
    }
}

/// Writes the first line of a reply, and returns the rest.
fn begin(reply: Reply, protocol: Protocol, out: &mut Vec<u8>) -> Option<Part> {
    let resp3 = protocol == Protocol::Resp3;
    let mut open = |kind, length: usize, rest| {
        integer(kind, length as i64, out);
        Some(rest)
    };
    match reply {
        Reply::Simple(text) => line(b'+', &text, out),
        Reply::Error(text) => line(b'-', &text, out),
        Reply::Integer(value) => integer(b':', value, out),
        Reply::Boolean(yes) if resp3 => line(b'#', if yes { b"t" } else { b"f" }, out),
        Reply::Boolean(yes) => integer(b':', yes.into(), out),
        Reply::Null | Reply::NullArray if resp3 => line(b'_', b"", out),
        Reply::Null => integer(b'$', -1, out),
        Reply::NullArray => integer(b'*', -1, out),
        Reply::Double(value) if resp3 => line(b',', format_double(value).as_bytes(), out),
        Reply::Double(value) => bulk(format_double(value).as_bytes(), out),
        Reply::BigNumber(digits) if resp3 => line(b'(', &digits, out),
        Reply::Verbatim(text) if resp3 => {
            let rest = open(b'=', text.len() + 4, Part::Body(text));
            out.extend_from_slice(b"txt:");
            return rest;
        }
        Reply::Bulk(body) | Reply::Verbatim(body) | Reply::BigNumber(body) => {
            return open(b'$', body.len(), Part::Body(body));
        }
        Reply::Set(items) if resp3 => return open(b'~', items.len(), Part::Items(items.into_iter())),
        Reply::Push(items) if resp3 => return open(b'>', items.len(), Part::Items(items.into_iter())),
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
            return open(b'*', items.len(), Part::Items(items.into_iter()));
        }
        Reply::Map(pairs) if resp3 => return open(b'%', pairs.len(), Part::Pairs(pairs.into_iter())),
        Reply::Map(pairs) => return open(b'*', 2 * pairs.len(), Part::Pairs(pairs.into_iter())),
        Reply::Many(items) => return Some(Part::Items(items.into_iter())),
    }
    None
}

/// Appends a command to `out`.
pub fn encode_command(arguments: impl IntoIterator<Item = impl AsRef<[u8]>>, out: &mut Vec<u8>) {
    let arguments: Vec<_> = arguments.into_iter().collect();
    integer(b'*', arguments.len() as i64, out);
    arguments.iter().for_each(|argument| bulk(argument.as_ref(), out));
}

fn bulk(body: &[u8], out: &mut Vec<u8>) {
    integer(b'$', body.len() as i64, out);
    out.extend_from_slice(body);
    out.extend_from_slice(b"\r\n");
}

/// Writes a one-line reply. Line breaks become spaces, or an argument quoted in an error could inject a further reply.
fn line(kind: u8, text: &[u8], out: &mut Vec<u8>) {
    out.push(kind);
    out.extend(text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.extend_from_slice(b"\r\n");
}

fn integer(kind: u8, value: i64, out: &mut Vec<u8>) {
    std::io::Write::write_fmt(out, format_args!("{}{value}\r\n", char::from(kind))).expect("a vector takes any write");
}
