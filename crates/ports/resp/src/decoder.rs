//! Reads the replies of either version.

use bytes::Bytes;

use crate::line::{number, take_line};
use crate::{ProtocolError, Reply};

/// Redis's limit for a string.
const STRING_BYTES: usize = 512 << 20;
/// Keeps the functions that recurse over a reply within their stack.
const MAX_DEPTH: usize = 512;
const INVALID: &str = "invalid reply; check that the address is a Redis port, and whether it needs TLS";

/// An incremental decoder. It holds the incomplete arrays, sets and maps, outermost first.
#[derive(Default)]
pub(crate) struct Decoder(Vec<Aggregate>);

struct Aggregate {
    build: fn(Vec<Reply>) -> Reply,
    length: usize,
    items: Vec<Reply>,
}

enum Element {
    Whole(Reply),
    Begun(Aggregate),
}

impl Decoder {
    /// Decodes the next reply, and advances `input` past the bytes that it used. Returns `None` if the reply is
    /// incomplete; call again with the rest of `input` and more bytes.
    pub fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Reply>, ProtocolError> {
        loop {
            let element = match self.0.pop_if(|open| open.items.len() == open.length) {
                Some(Aggregate { build, items, .. }) => Element::Whole(build(items)),
                None => {
                    let mut rest = *input;
                    let Some(element) = element(&mut rest)? else { return Ok(None) };
                    *input = rest;
                    element
                }
            };
            match element {
                Element::Begun(_) if self.0.len() == MAX_DEPTH => return Err("the reply is nested too deeply".into()),
                Element::Begun(aggregate) => self.0.push(aggregate),
                Element::Whole(reply) => match self.0.last_mut() {
                    Some(open) => open.items.push(reply),
                    None => return Ok(Some(reply)),
                },
            }
        }
    }
}

fn element(input: &mut &[u8]) -> Result<Option<Element>, ProtocolError> {
    let Some(line) = take_line(input, STRING_BYTES, INVALID)? else { return Ok(None) };
    let (&kind, text) = line.split_first().filter(|_| !line.contains(&b'\r')).ok_or(INVALID)?;
    let length = || number::<usize>(text).filter(|length| *length <= STRING_BYTES).ok_or(INVALID);
    let begun = |build: fn(_) -> _, length| Ok(Some(Element::Begun(Aggregate { build, length, items: Vec::new() })));
    let reply = match (kind, text) {
        (b'+', _) => Reply::Simple(Bytes::copy_from_slice(text)),
        (b'-', _) => Reply::Error(Bytes::copy_from_slice(text)),
        (b'(', _) => Reply::BigNumber(Bytes::copy_from_slice(text)),
        (b':', _) => Reply::Integer(number(text).ok_or(INVALID)?),
        (b',', _) => Reply::Double(number(text).ok_or(INVALID)?),
        (b'#', b"t" | b"f") => Reply::Boolean(text == b"t"),
        (b'_', b"") | (b'$', b"-1") => Reply::Null,
        (b'*', b"-1") => Reply::NullArray,
        (b'$' | b'=', _) => {
            let Some(body) = input.split_off(..length()? + 2) else { return Ok(None) };
            let body = body.strip_suffix(b"\r\n").ok_or(INVALID)?;
            match kind {
                b'$' => Reply::Bulk(Bytes::copy_from_slice(body)),
                _ => Reply::Verbatim(Bytes::copy_from_slice(body.get(4..).ok_or(INVALID)?)),
            }
        }
        (b'*', _) => return begun(Reply::Array, length()?),
        (b'~', _) => return begun(Reply::Set, length()?),
        (b'>', _) => return begun(Reply::Push, length()?),
        (b'%', _) => return begun(map, 2 * length()?),
        _ => return Err(INVALID.into()),
    };
    Ok(Some(Element::Whole(reply)))
}

fn map(items: Vec<Reply>) -> Reply {
    let mut items = items.into_iter();
    Reply::Map(std::iter::from_fn(|| items.next().zip(items.next())).collect())
}
