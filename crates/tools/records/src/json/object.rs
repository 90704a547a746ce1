//! Takes the key and the value from one JSON object, keeping the exact text of anything but a string.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use drover_types::Timestamp;
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::layout::same_name;
use crate::{expiry, parse_hex};

pub const NOT_UTF8: &str = "is not UTF-8; pass --encoding (such as windows-1252)";

const EXPIRY: &str = "expire_at";
/// September 2001. Unix seconds with a fraction have the syntax of a timestamp, but would mean a time before this.
const EARLIEST_EXPIRY_MS: u64 = 1_000_000_000_000;
/// In the year 4199. Nodes refuse an expiry from this time on (`TxnUpdate::EXPIRIES`).
const END_OF_EXPIRIES_MS: u64 = 1 << 46;

/// The name of a member. It is copied only if it has an escape.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members that match one wanted name.
#[derive(Default, Clone, Copy)]
struct Matches<'a> {
    last: Option<&'a RawValue>,
    count: usize,
    is_hex: bool,
}

/// The members of an object that matter.
#[derive(Default)]
pub struct Object<'a> {
    names: [&'a str; 2],
    exact: [Matches<'a>; 2],
    other_case: [Matches<'a>; 2],
    expiry: Matches<'a>,
    /// The name of the first member that sets an expiry in another program's way.
    other_expiry: Option<String>,
    /// Whether the object has the metadata of a key in etcd.
    pub has_revision: bool,
    /// Whether the object has the keys of an etcd response.
    pub has_kvs: bool,
    /// Whether the object has the flags of a key in Consul.
    pub has_flags: bool,
    /// The number of all members.
    pub members: usize,
}

impl<'a> Object<'a> {
    pub fn parse(text: &'a [u8], names: [&'a str; 2]) -> Result<Self, String> {
        let text = std::str::from_utf8(text).map_err(|_| NOT_UTF8)?;
        if !text.starts_with('{') {
            return Err(format!("is not a JSON object with the fields {:?} and {:?}", names[0], names[1]));
        }
        let mut parser = serde_json::Deserializer::from_str(text);
        let object = parser.deserialize_map(Self { names, ..Self::default() });
        object.and_then(|object| parser.end().map(|()| object)).map_err(|error| describe(&error))
    }

    pub fn row(&self) -> Result<(Bytes, Bytes), String> {
        Ok((self.field(0, "key")?, self.field(1, "value")?))
    }

    /// The expiry, as a dump writes it. Other programs use the same name for other units, and a wrong guess would delete
    /// the key or keep it for ever.
    pub fn expiry(&self) -> Result<Option<Timestamp>, String> {
        let text = match self.expiry.last.map(RawValue::get) {
            _ if self.expiry.count > 1 => return Err(format!("has more than one field {EXPIRY}")),
            None | Some("null") => return Ok(None),
            Some(text) => string(text).ok().filter(|text| text.contains('.')),
        };
        match text.and_then(|text| text.parse::<Timestamp>().ok()) {
            Some(at) if at.physical().unix_ms() >= END_OF_EXPIRIES_MS => {
                Err(format!("{EXPIRY} is beyond the last possible expiry, in 4199; --drop-expiry ignores the field"))
            }
            Some(at) if at.physical().unix_ms() >= EARLIEST_EXPIRY_MS => Ok(Some(at)),
            _ => Err(format!(
                "{EXPIRY} is not a timestamp in quotes, such as \"1795178560529.0\" (Unix milliseconds, a dot and a \
                 counter); --drop-expiry ignores the field"
            )),
        }
    }

    /// The name of a member that says that the row expires, if `expire_at` does not.
    pub fn unread_expiry(&self) -> Option<&str> {
        self.other_expiry.as_deref().filter(|_| self.expiry() == Ok(None))
    }

    pub fn has_nested_key(&self) -> bool {
        self.found(0).last.is_some_and(|key| key.get().starts_with(['{', '[']))
    }

    fn found(&self, at: usize) -> Matches<'a> {
        if self.exact[at].count > 0 { self.exact[at] } else { self.other_case[at] }
    }

    fn field(&self, at: usize, role: &str) -> Result<Bytes, String> {
        let name = self.names[at];
        let found = self.found(at);
        if found.count == 0 && self.found(1 - at).count == 0 {
            return Err(format!(
                "has no field {name:?}; if the object is one row, --key-field and --value-field choose its fields; if \
                 each member is a row, pass --entries; if one member holds the rows, unpack it with `jq .FIELD`"
            ));
        }
        let missing =
            || format!("has no field {name:?}; --{role}-field chooses another, and --entries makes each member a row");
        let text = found.last.ok_or_else(missing)?.get();
        if found.count > 1 {
            return Err(format!("has more than one field {name} or {name}_hex"));
        }
        match (text.starts_with('"'), found.is_hex) {
            (true, false) => Ok(string(text)?.into_owned().into()),
            (true, true) => parse_hex(&string(text)?).map_err(|why| format!("{name}_hex: {why}")),
            (false, true) => Err(format!("{name}_hex is not a string")),
            (false, false) if at == 0 && text == "null" => Err("the key is null".to_owned()),
            (false, false) => Ok(Bytes::copy_from_slice(text.as_bytes())),
        }
    }
}

impl<'a> Visitor<'a> for Object<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut members: A) -> Result<Self, A::Error> {
        while let Some((Name(name), value)) = members.next_entry::<Name<'a>, &RawValue>()? {
            let name: &str = &name;
            self.has_revision |= name == "mod_revision";
            self.has_kvs |= name == "kvs";
            self.has_flags |= name.eq_ignore_ascii_case("flags");
            self.members += 1;
            if expiry::is_name(name) && !self.names.iter().any(|chosen| same_name(chosen, name)) {
                if same_name(name, EXPIRY) {
                    self.expiry = Matches { last: Some(value), count: self.expiry.count + 1, is_hex: false };
                } else if expiry::is_set(value.get().as_bytes()) {
                    self.other_expiry.get_or_insert_with(|| name.to_owned());
                }
            }
            for (at, wanted) in self.names.into_iter().enumerate() {
                let is_hex = name.strip_suffix("_hex") == Some(wanted);
                let matches = match is_hex || name == wanted {
                    true => &mut self.exact[at],
                    false if same_name(name, wanted) => &mut self.other_case[at],
                    false => continue,
                };
                *matches = Matches { last: Some(value), count: matches.count + 1, is_hex };
            }
        }
        Ok(self)
    }
}

/// The content of a string, given the text of a value whose syntax has been checked. Fails for any other value.
pub fn string(text: &str) -> Result<Cow<'_, str>, String> {
    match text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(content) if memchr::memchr(b'\\', content.as_bytes()).is_none() => Ok(Cow::Borrowed(content)),
        _ => serde_json::from_str::<String>(text).map(Cow::Owned).map_err(|error| describe(&error)),
    }
}

/// A parse error without its position, which counts from the row and not from the file.
pub fn describe(error: &serde_json::Error) -> String {
    let text = error.to_string();
    format!("invalid JSON: {:.200}", text.rsplit_once(" at line ").map_or(text.as_str(), |(cause, _)| cause))
}
