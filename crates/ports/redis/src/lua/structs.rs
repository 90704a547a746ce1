//! `struct`, which packs values as C does on a 64-bit little-endian machine.

use mlua::{Error, IntoLua, Lua, LuaString, MultiValue, Result, Value};

use crate::lua::native::{Library, MAX_RESULTS, State};

const MAX_INTEGER_BYTES: usize = 32;

pub fn define(library: &Library<'_>) -> Result<()> {
    library.add("pack", pack)?;
    library.add("unpack", unpack)?;
    library.add("size", size)
}

#[derive(Clone, Copy, PartialEq)]
enum Item {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A string of the item's size. Without one, the whole argument, or as many bytes as the previous result says.
    Characters,
    /// A string and a zero.
    Terminated,
}

/// The unread part of a format, and the settings so far.
struct Format<'a> {
    function: &'static str,
    state: &'a State,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(function: &'static str, state: &'a State, rest: &'a [u8]) -> Self {
        Self { function, state, rest, is_big_endian: false, alignment: 1 }
    }

    /// Returns the next item, its aligned offset and its size.
    fn next(&mut self, offset: usize) -> Result<Option<(Item, usize, usize)>> {
        while let Some(&option @ 1..) = self.rest.split_off_first() {
            self.state.meter.check()?;
            let integer = if option.is_ascii_lowercase() { Item::Signed } else { Item::Unsigned };
            let (item, size) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => (integer, self.number(4)?),
                b'f' => (Item::Float, 4),
                b'd' => (Item::Float, 8),
                b'x' => (Item::Padding, 1),
                b's' => (Item::Terminated, 0),
                b'c' => return Ok(Some((Item::Characters, offset, self.number(1)?))),
                _ => {
                    self.set(option)?;
                    continue;
                }
            };
            if size > MAX_INTEGER_BYTES {
                return Err(Error::runtime(format!(
                    "integral size {size} is larger than limit of {MAX_INTEGER_BYTES}"
                )));
            }
            // Redis uses this mask even if the size is no power of two.
            let mask = size.clamp(1, self.alignment) - 1;
            return Ok(Some((item, offset.saturating_add((mask + 1 - (offset & mask)) & mask), size)));
        }
        Ok(None)
    }

    fn set(&mut self, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => match self.number(8)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => return Err(Error::runtime(format!("alignment {other} is not a power of 2"))),
            },
            _ => return Err(self.bad(1, &format!("invalid format option '{}'", char::from(option)))),
        }
        Ok(())
    }

    fn number(&mut self, default: usize) -> Result<usize> {
        let digits;
        (digits, self.rest) = self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        match String::from_utf8_lossy(digits).parse::<i32>() {
            Ok(number) => Ok(number as usize),
            Err(_) if digits.is_empty() => Ok(default),
            Err(_) => Err(Error::runtime("integral size overflow")),
        }
    }

    /// Converts between little-endian and the format's order.
    fn reorder(&self, bytes: &mut [u8]) {
        if self.is_big_endian {
            bytes.reverse();
        }
    }

    fn bad(&self, argument: usize, problem: &str) -> Error {
        Error::runtime(format!("bad argument #{argument} to '{}' ({problem})", self.function))
    }
}

fn pack(lua: &Lua, state: &State, (text, mut values): (LuaString, MultiValue)) -> Result<LuaString> {
    let text = text.as_bytes();
    let mut format = Format::new("pack", state, &text);
    let mut bytes = Vec::new();
    let mut argument = 1;
    while let Some((item, start, size)) = format.next(bytes.len())? {
        bytes.resize(start, 0);
        if item == Item::Padding {
            bytes.push(0);
            continue;
        }
        argument += 1;
        let value = values.pop_front().unwrap_or(Value::Nil);
        let found = value.type_name();
        let expected = |what: &str| format.bad(argument, &format!("{what} expected, got {found}"));
        if let Item::Characters | Item::Terminated = item {
            let string = lua.coerce_string(value)?.ok_or_else(|| expected("string"))?;
            let string = string.as_bytes();
            let part = if size == 0 { Some(&string[..]) } else { string.get(..size) };
            // Redis blames the next argument.
            let part = part.ok_or_else(|| format.bad(argument + 1, "string too short"))?;
            state.meter.check_output(start + part.len())?;
            bytes.extend_from_slice(part);
            bytes.extend((item == Item::Terminated).then_some(0));
        } else {
            let number = lua.coerce_number(value)?.ok_or_else(|| expected("number"))?;
            bytes.extend(to_bits(item, size, number).to_le_bytes());
            bytes.resize(start + size, 0);
            format.reorder(&mut bytes[start..]);
        }
    }
    lua.create_string(bytes)
}

/// Returns the values, and then the next position.
fn unpack(lua: &Lua, state: &State, (text, data, first): (LuaString, LuaString, Option<f64>)) -> Result<MultiValue> {
    let text = text.as_bytes();
    let data = data.as_bytes();
    let mut format = Format::new("unpack", state, &text);
    let mut values = MultiValue::new();
    let first = first.map_or(1, |first| first as i64 as usize);
    let mut offset = first.checked_sub(1).ok_or_else(|| format.bad(3, "offset must be 1 or greater"))?;
    while let Some((item, start, mut size)) = format.next(offset)? {
        if values.len() == MAX_RESULTS {
            return Err(Error::runtime("stack overflow (too many results)"));
        }
        let too_short = || format.bad(2, "data string too short");
        let rest = data.get(start..).ok_or_else(too_short)?;
        if item == Item::Terminated {
            size = 1 + rest
                .iter()
                .position(|byte| *byte == 0)
                .ok_or_else(|| Error::runtime("unfinished string in data"))?;
        } else if (item, size) == (Item::Characters, 0) {
            let previous = lua.coerce_number(values.pop_back().unwrap_or(Value::Nil))?;
            size = previous.ok_or_else(|| Error::runtime("format 'c0' needs a previous size"))? as i64 as usize;
        }
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        offset = start + size;
        values.push_back(match item {
            Item::Padding => continue,
            Item::Characters => lua.create_string(bytes)?.into_lua(lua)?,
            Item::Terminated => lua.create_string(&bytes[..size - 1])?.into_lua(lua)?,
            Item::Signed | Item::Unsigned | Item::Float => {
                let mut bytes = bytes.to_vec();
                format.reorder(&mut bytes);
                Value::Number(from_bits(item, size, bytes.iter().rfold(0, |bits, byte| (bits << 8) | u64::from(*byte))))
            }
        });
    }
    values.push_back(Value::Number(offset as f64 + 1.0));
    Ok(values)
}

fn size(_: &Lua, state: &State, text: LuaString) -> Result<f64> {
    let text = text.as_bytes();
    let mut format = Format::new("size", state, &text);
    let mut end = 0;
    loop {
        match format.next(end)? {
            Some((Item::Terminated, ..)) => return Err(format.bad(1, "option 's' has no fixed size")),
            Some((Item::Characters, _, 0)) => return Err(format.bad(1, "option 'c0' has no fixed size")),
            Some((_, start, size)) => end = start + size,
            None => return Ok(end as f64),
        }
    }
}

fn to_bits(item: Item, size: usize, number: f64) -> u64 {
    match (item, size) {
        (Item::Float, 4) => (number as f32).to_bits().into(),
        (Item::Float, _) => number.to_bits(),
        _ => number as i128 as u64,
    }
}

fn from_bits(item: Item, size: usize, bits: u64) -> f64 {
    match (item, size) {
        (Item::Float, 4) => f32::from_bits(bits as u32).into(),
        (Item::Float, _) => f64::from_bits(bits),
        (Item::Signed, _) => {
            let unused = 64 - 8 * size.clamp(1, 8);
            ((bits << unused).cast_signed() >> unused) as f64
        }
        _ => bits as f64,
    }
}
