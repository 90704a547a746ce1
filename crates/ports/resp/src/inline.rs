//! Commands as a person types them: words on one line, with optional quotes.

use bytes::Bytes;

use crate::ProtocolError;

const UNBALANCED: &str = "unbalanced quotes in request";

pub(crate) fn split(line: &[u8]) -> Result<Vec<Bytes>, ProtocolError> {
    if is_http(line) {
        return Err("this port serves Redis's protocol, not HTTP or gRPC".into());
    }
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        words.push(word(&mut rest)?.into());
        rest = rest.trim_ascii_start();
    }
    Ok(words)
}

/// Whether a line looks like HTTP, which is refused. A web page can make a browser send a request to a local port, and
/// its body would be read as commands.
fn is_http(line: &[u8]) -> bool {
    let mut words = line.split(|byte| *byte == b' ');
    let [first, target, version] = [(); 3].map(|()| words.next().unwrap_or_default());
    first.eq_ignore_ascii_case(b"post")
        || first.get(..5).is_some_and(|name| name.eq_ignore_ascii_case(b"host:"))
        || (version.starts_with(b"HTTP/") && (target == b"*" || target.contains(&b'/')))
}

fn word(rest: &mut &[u8]) -> Result<Vec<u8>, ProtocolError> {
    let mut word = Vec::new();
    let quote = loop {
        match rest.split_off_first() {
            Some(&quote @ (b'"' | b'\'')) => break quote,
            Some(&byte) if !byte.is_ascii_whitespace() => word.push(byte),
            _ => return Ok(word),
        }
    };
    loop {
        match *rest.split_off_first().ok_or(UNBALANCED)? {
            byte if byte == quote => break,
            b'\\' if quote == b'"' || rest.starts_with(b"'") => word.push(escaped(rest).ok_or(UNBALANCED)?),
            byte => word.push(byte),
        }
    }
    if rest.first().is_none_or(u8::is_ascii_whitespace) { Ok(word) } else { Err(UNBALANCED.into()) }
}

/// Reads what follows a backslash.
fn escaped(rest: &mut &[u8]) -> Option<u8> {
    if let [b'x', high, low, after @ ..] = *rest
        && let [Some(high), Some(low)] = [high, low].map(|digit| char::from(*digit).to_digit(16))
    {
        *rest = after;
        return u8::try_from(high * 16 + low).ok();
    }
    Some(match *rest.split_off_first()? {
        b'a' => 0x07,
        b'b' => 0x08,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        byte => byte,
    })
}
