//! Builds commands, and takes RESP2 replies apart.

use std::str::FromStr;

use bytes::Bytes;
use drover_client::{Error, Reason};
use drover_resp::Reply;

pub type Result<T, E = Error> = std::result::Result<T, E>;
/// A command and its arguments.
pub type Words = Vec<Bytes>;

pub fn words(words: impl IntoIterator<Item = impl ToString>) -> Words {
    words.into_iter().map(|word| word.to_string().into()).collect()
}

pub fn size(command: &Words) -> usize {
    command.iter().map(Bytes::len).sum()
}

pub fn error(reply: &Reply) -> Option<String> {
    if let Reply::Error(line) = reply { Some(String::from_utf8_lossy(line).into_owned()) } else { None }
}

pub fn code(error: &str) -> &str {
    error.split(' ').next().unwrap_or_default()
}

/// Whether an error only means that a key changed between two commands.
pub fn is_race(error: &str) -> bool {
    matches!(code(error), "WRONGTYPE" | "NOGROUP" | "BUSYGROUP")
        || ["no such key", "specified in XADD", "specified in XSETID"].iter().any(|part| error.contains(part))
}

pub fn bulks(replies: &[Reply]) -> Result<Words> {
    replies.iter().map(bulk).collect()
}

pub fn bulk(reply: &Reply) -> Result<Bytes> {
    if let Reply::Bulk(bytes) | Reply::Simple(bytes) | Reply::Verbatim(bytes) = reply {
        Ok(bytes.clone())
    } else {
        Err(unexpected())
    }
}

pub fn text(reply: &Reply) -> Result<String> {
    Ok(String::from_utf8_lossy(&bulk(reply)?).into_owned())
}

/// A number in a bulk string.
pub fn number<T: FromStr>(reply: &Reply) -> Result<T> {
    text(reply)?.parse().map_err(|_| unexpected())
}

pub fn integer(reply: &Reply) -> Result<i64> {
    if let Reply::Integer(integer) = reply { Ok(*integer) } else { Err(unexpected()) }
}

pub fn items(reply: &Reply) -> Result<&[Reply]> {
    if let Reply::Array(items) = reply { Ok(items) } else { Err(unexpected()) }
}

pub fn pair(reply: &Reply) -> Result<&[Reply; 2]> {
    items(reply)?.try_into().map_err(|_| unexpected())
}

/// A value in a flat array of names and values.
pub fn field<'a>(reply: &'a Reply, name: &'static str) -> Result<&'a Reply> {
    let pair = items(reply)?.as_chunks::<2>().0.iter().find(|pair| pair[0] == Reply::bulk(name));
    pair.map(|pair| &pair[1]).ok_or_else(unexpected)
}

pub fn stream_id(id: &Reply) -> Result<u128> {
    parse_id(&bulk(id)?)
}

pub fn parse_id(id: &[u8]) -> Result<u128> {
    let id = String::from_utf8_lossy(id);
    let part = |digits: &str| digits.parse::<u64>().ok().map(u128::from);
    id.split_once('-').and_then(|(ms, sequence)| Some(part(ms)? << 64 | part(sequence)?)).ok_or_else(unexpected)
}

pub fn format_id(id: u128) -> String {
    format!("{}-{}", id >> 64, id as u64)
}

pub fn unexpected() -> Error {
    refusal("a reply does not have the form that Redis gives it; check that the source is Redis or Valkey")
}

pub fn refusal(message: impl Into<String>) -> Error {
    Error::definite(Reason::FailedPrecondition, message)
}
