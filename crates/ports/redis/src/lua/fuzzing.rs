//! Entry points for the fuzz targets. Each returns whether its input was accepted.

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use drover_resp::Reply;

use crate::lua::{Abort, Sandbox};

thread_local! {
    static SANDBOX: RefCell<Sandbox> = RefCell::new(Sandbox::new(Duration::from_secs(1)));
}

pub fn json(input: &[u8]) -> bool {
    round_trip("cjson.decode, cjson.encode", input)
}

pub fn json_texts() -> Vec<Vec<u8>> {
    vec![br#"{"a": [1, -2.5e3, 0x1f, true, null, {}], "b\n": "\ud83d\ude00\u00e9"}"#.to_vec()]
}

pub fn msgpack(input: &[u8]) -> bool {
    round_trip("cmsgpack.unpack, cmsgpack.pack", input)
}

pub fn msgpack_values() -> Vec<Vec<u8>> {
    vec![b"\x82\xa1a\x94\x01\xd1\xfe\x00\xca\x3f\x00\x00\x00\xc3\xd9\x01b\xdc\x00\x01\xc0".to_vec()]
}

/// The input is a format, which ends at its first zero, and also the data. What it unpacks is packed again.
pub fn structure(input: &[u8]) -> bool {
    let script = "local text = ARGV[1]
        pcall(struct.size, text)
        return pcall(function() struct.pack(text, struct.unpack(text, text)) end) and 1 or 0";
    accepts(script, input)
}

pub fn structures() -> Vec<Vec<u8>> {
    vec![[&b"s>!4bHi3 x<c2fdL\0"[..], &[0xf1; 48]].concat()]
}

pub fn source(input: &[u8]) -> bool {
    crate::lua::source::compile(input).is_ok()
}

pub fn sources() -> Vec<Vec<u8>> {
    vec![
        b"#!lua flags=no-writes\n--[=[ ' ]=] return '\\x', [[\"]] -- \"".to_vec(),
        b"return function(a, ...) do return arg end end".to_vec(),
    ]
}

/// Checks that a decoded value can be encoded and decoded again. The one allowed failure is a table key that is nested
/// so deeply that it encodes as nil.
fn round_trip(functions: &str, input: &[u8]) -> bool {
    let script = format!(
        "local decode, encode = {functions}
         cjson.encode_invalid_numbers(true)
         local accepted, value = pcall(decode, ARGV[1])
         if not accepted then return 0 end
         local ok, err = pcall(decode, encode(value))
         return (ok or err:find('index is nil')) and 1 or err"
    );
    accepts(&script, input)
}

fn accepts(script: &str, input: &[u8]) -> bool {
    let args = [Bytes::copy_from_slice(input)];
    match SANDBOX.with_borrow_mut(|sandbox| sandbox.run(script.as_bytes(), &[], &args, &mut |_, _| None)) {
        Ok(Reply::Integer(accepted)) => accepted == 1,
        Err(Abort::Depth | Abort::Memory | Abort::Time(_)) => false,
        other => panic!("{other:?}"),
    }
}
