//! `cmsgpack`. As in Redis, it knows neither the binary nor the extension types of MessagePack.

mod decode;
mod encode;

use decode::Decoder;
use encode::Encoder;
use mlua::{Error, Lua, LuaString, MultiValue, Result};

use crate::lua::native::{Library, MAX_RESULTS, State};

pub fn define(library: &Library<'_>) -> Result<()> {
    library.add("pack", |lua, state, values: MultiValue| {
        if values.is_empty() {
            return Err(Error::runtime("bad argument #0 to 'pack' (MessagePack pack needs input.)"));
        }
        let mut encoder = Encoder { meter: &state.meter, bytes: Vec::new() };
        values.iter().try_for_each(|value| encoder.value(value, 0))?;
        lua.create_string(encoder.bytes)
    })?;
    library.add("unpack", |lua, state, input| unpack(lua, state, (input, 0, None)))?;
    library.add("unpack_one", |lua, state, (input, offset)| unpack(lua, state, (input, 1, offset)))?;
    library.add("unpack_limit", unpack)
}

/// Without a limit or an offset, returns all values. Otherwise the next offset comes first, or -1 at the end.
fn unpack(lua: &Lua, state: &State, (input, limit, offset): (LuaString, usize, Option<usize>)) -> Result<MultiValue> {
    let input = input.as_bytes();
    let offset = offset.unwrap_or(0);
    let beyond = || Error::runtime(format!("Start offset {offset} greater than input length {}.", input.len()));
    let mut decoder = Decoder { lua, meter: &state.meter, rest: input.get(offset..).ok_or_else(beyond)? };
    let mut values = MultiValue::new();
    let wants_all = limit == 0 && offset == 0;
    while !decoder.rest.is_empty() && (wants_all || values.len() < limit) {
        if values.len() == MAX_RESULTS {
            return Err(Error::runtime("too many return values at once; use unpack_one or unpack_limit instead."));
        }
        values.push_back(decoder.value(0)?);
    }
    if !wants_all {
        let next = if decoder.rest.is_empty() { -1.0 } else { (input.len() - decoder.rest.len()) as f64 };
        values.push_front(mlua::Value::Number(next));
    }
    Ok(values)
}
