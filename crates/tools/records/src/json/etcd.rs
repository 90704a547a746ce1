//! The output of `etcdctl get -w json`: `{"header":…,"kvs":[…],"more":…,"count":…}`, with keys and values in base64.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;

use super::frame;
use super::object::describe;
use crate::Error;
use crate::input::Input;
use crate::item::{Items, Parsed, refused};

/// Whether a response starts here, as etcdctl prints it or with its count first.
pub fn starts_here(input: &mut Input) -> Result<bool, Error> {
    Ok(frame::starts_like(input, br#"{"header":{"cluster_id":,"member_id""#)?
        || frame::starts_like(input, br#"{"count":,"header":{"cluster_id""#)?
        || frame::starts_like(input, br#"{"count":,"kvs":[{"#)?)
}

#[derive(Deserialize)]
struct KeyValue {
    key: String,
    /// etcdctl omits an empty value.
    value: Option<String>,
    lease: Option<serde_json::Number>,
}

/// What the responses in a file have held so far.
#[derive(Default)]
pub struct Export {
    first_key_line: Option<u64>,
    has_values: bool,
}

impl Export {
    pub fn row(&mut self, text: &[u8], line: u64, drop_expiry: bool) -> Parsed {
        let KeyValue { key, value, lease } = serde_json::from_slice(text).map_err(|error| describe(&error))?;
        self.first_key_line.get_or_insert(line);
        self.has_values |= value.is_some();
        if !drop_expiry && lease.is_some_and(|lease| lease.as_u64() != Some(0)) {
            return Err("the key has a lease, whose end the export lacks; --drop-expiry makes it permanent".to_owned());
        }
        let decode = |text, role| BASE64_STANDARD.decode(text).map_err(|_| format!("the {role} is not base64"));
        Ok((decode(key, "key")?.into(), decode(value.unwrap_or_default(), "value")?.into(), None))
    }

    pub fn check_has_values(&self) -> Result<(), Error> {
        let why = "no key has a value; export again without --keys-only, or pass --etcd if all values are empty";
        self.first_key_line.filter(|_| !self.has_values).map_or(Ok(()), |line| Err(refused(line, why)))
    }
}

/// Reads the members of a response. Returns true inside its array of keys, and false after its closing brace.
pub fn seek_keys(input: &mut Input, mut first: bool, items: &mut Items) -> Result<bool, Error> {
    let before_keys = first;
    let mut count_line = None;
    while !frame::accept(input, b'}')? {
        if !std::mem::take(&mut first) {
            frame::expect(input, b',')?;
        }
        let end = frame::value(input)?;
        let found: Option<&str> = serde_json::from_slice(&input.text()[..end]).ok();
        let Some(name) = ["header", "kvs", "more", "count"].into_iter().find(|&name| Some(name) == found) else {
            let why = "has a field that `etcdctl get -w json` does not print; pass --key-field for other JSON";
            return Err(refused(input.line(), why));
        };
        input.consume(end);
        frame::expect(input, b':')?;
        if name == "kvs" {
            return frame::expect(input, b'[').map(|()| true);
        }
        let end = frame::value(input)?;
        if name == "count" && before_keys && !input.text().starts_with(b"0") {
            count_line = Some(input.line());
        }
        if name == "more" && input.text().starts_with(b"true") {
            items.warn(input.line(), "etcd has more keys than this response; export them too, or omit --limit");
        }
        input.consume(end);
    }
    let why = "the response counts keys but holds none; export again without --count-only";
    count_line.map_or(Ok(false), |line| Err(refused(line, why)))
}
