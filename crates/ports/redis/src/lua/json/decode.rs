//! `cjson.decode`.

use mlua::{Error, Lua, Result, Value};

use crate::lua::native::State;

pub fn decode(lua: &Lua, state: &State, text: &[u8]) -> Result<Value> {
    let mut decoder = Decoder { lua, state, len: text.len(), rest: text };
    let value = decoder.value(0)?;
    if decoder.peek().is_none() { Ok(value) } else { Err(decoder.expected("the end")) }
}

struct Decoder<'a> {
    lua: &'a Lua,
    state: &'a State,
    len: usize,
    rest: &'a [u8],
}

impl Decoder<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.state.meter.check()?;
        match self.peek() {
            Some(b'[' | b'{') if depth == self.state.json.get().decode_depth => {
                let depth = depth + 1;
                let at = self.position();
                Err(Error::runtime(format!("Found too many nested data structures ({depth}) at character {at}")))
            }
            _ if self.eat(b'[') => self.table(b']', depth + 1),
            _ if self.eat(b'{') => self.table(b'}', depth + 1),
            _ if self.eat(b'"') => self.string(),
            _ => self.word().ok_or_else(|| self.expected("value")),
        }
    }

    fn table(&mut self, end: u8, depth: usize) -> Result<Value> {
        let table = self.lua.create_table()?;
        let mut len = 0;
        while !self.eat(end) {
            if len > 0 && !self.eat(b',') {
                return Err(self.expected(if end == b']' { "comma or array end" } else { "comma or object end" }));
            }
            len += 1;
            let key = if end == b']' { Value::Integer(len) } else { self.key()? };
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    fn key(&mut self) -> Result<Value> {
        let key = if self.eat(b'"') { self.string()? } else { return Err(self.expected("object key string")) };
        if self.eat(b':') { Ok(key) } else { Err(self.expected("colon")) }
    }

    /// Reads a literal or a number. Like C's `strtod`, it accepts `inf`, `nan`, `+1` and `0x1f`.
    fn word(&mut self) -> Option<Value> {
        let len = self.rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        let value = match str::from_utf8(&self.rest[..len]).ok()? {
            "null" => Value::NULL,
            word @ ("true" | "false") => Value::Boolean(word == "true"),
            word if word.starts_with('.') => return None,
            word => Value::Number(match word.split_once(['x', 'X']) {
                Some(("0" | "+0", digits)) => hex(digits.as_bytes())? as f64,
                Some(("-0", digits)) => -(hex(digits.as_bytes())? as f64),
                _ => word.parse().ok()?,
            }),
        };
        self.rest = &self.rest[len..];
        Some(value)
    }

    /// Reads a string after its opening quote.
    fn string(&mut self) -> Result<Value> {
        let mut bytes = Vec::new();
        loop {
            self.rest = match self.rest {
                [] | [0, ..] => return Err(self.error("value", "unexpected end of string")),
                [b'"', rest @ ..] => {
                    self.rest = rest;
                    return self.lua.create_string(bytes).map(Value::String);
                }
                [b'\\', b'u', ..] => {
                    let found =
                        character(self.rest).ok_or_else(|| self.error("value", "invalid unicode escape code"))?;
                    bytes.extend(found.encode_utf8(&mut [0; 4]).bytes());
                    &self.rest[6 * found.len_utf16()..]
                }
                [b'\\', letter, rest @ ..] => {
                    let index = b"\"\\/btnfr".iter().position(|known| known == letter);
                    bytes
                        .push(b"\"\\/\x08\t\n\x0c\r"[index.ok_or_else(|| self.error("value", "invalid escape code"))?]);
                    rest
                }
                [byte, rest @ ..] => {
                    bytes.push(*byte);
                    rest
                }
            };
        }
    }

    /// Skips white space.
    fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\r' | b'\n', rest @ ..] = self.rest {
            self.rest = rest;
        }
        self.rest.first().copied()
    }

    fn eat(&mut self, byte: u8) -> bool {
        self.peek() == Some(byte) && self.rest.split_off_first().is_some()
    }

    fn position(&self) -> usize {
        self.len - self.rest.len() + 1
    }

    fn expected(&self, what: &str) -> Error {
        let found = match self.rest.first() {
            None => "T_END",
            Some(b'{') => "T_OBJ_BEGIN",
            Some(b'}') => "T_OBJ_END",
            Some(b'[') => "T_ARR_BEGIN",
            Some(b']') => "T_ARR_END",
            Some(b'"') => "T_STRING",
            Some(b':') => "T_COLON",
            Some(b',') => "T_COMMA",
            Some(b'0'..=b'9') => "T_NUMBER",
            Some(_) => "invalid token",
        };
        self.error(what, found)
    }

    fn error(&self, expected: &str, found: &str) -> Error {
        Error::runtime(format!("Expected {expected} but found {found} at character {}", self.position()))
    }
}

/// Decodes a leading `\uXXXX`, or a surrogate pair of them.
fn character(text: &[u8]) -> Option<char> {
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| hex(escape.strip_prefix(b"\\u")?));
    char::decode_utf16(units.map(|unit| unit as u16)).next()?.ok()
}

fn hex(digits: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok().filter(|_| digits[0] != b'+')
}
