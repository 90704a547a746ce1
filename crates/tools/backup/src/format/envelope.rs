//! A JSON document behind a fixed-width line: `KIND VERSION LENGTH XXH3\n`, with 4, 8 and 16 hexadecimal digits.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{check, checksum};

const VERSION: u64 = 1;
/// The length of the first line after its kind.
const NUMBERS_BYTES: usize = 32;

pub fn seal(kind: &str, document: &impl Serialize) -> Vec<u8> {
    wrap(kind, &serde_json::to_vec(document).expect("the documents have only string keys"))
}

pub fn wrap(kind: &str, json: &[u8]) -> Vec<u8> {
    [format!("{kind} {VERSION:04x} {:08x} {:016x}\n", json.len(), checksum(json)).as_bytes(), json].concat()
}

/// Decodes the document at the start of `bytes`, and returns it with the number of bytes that it takes.
pub fn open<T: DeserializeOwned>(kind: &str, bytes: &[u8]) -> Result<(T, usize), String> {
    let ([version, length, expected], rest) = split(kind, bytes).ok_or(format!("it is not a {kind} file"))?;
    if version != VERSION {
        return Err(format!("it has format version {version}, and this release reads only version {VERSION}"));
    }
    let json = rest.get(..length as usize).ok_or("it is truncated")?;
    check(json, expected)?;
    let document = serde_json::from_slice(json).map_err(|why| format!("a newer release may have written it: {why}"))?;
    Ok((document, kind.len() + NUMBERS_BYTES + json.len()))
}

fn split<'a>(kind: &str, bytes: &'a [u8]) -> Option<([u64; 3], &'a [u8])> {
    let (line, rest) = bytes.strip_prefix(kind.as_bytes())?.split_at_checked(NUMBERS_BYTES)?;
    let line = std::str::from_utf8(line).ok()?.strip_prefix(' ')?.strip_suffix('\n')?;
    let mut numbers = line.splitn(3, ' ').map(|digits| u64::from_str_radix(digits, 16).ok());
    Some(([numbers.next()??, numbers.next()??, numbers.next()??], rest))
}
