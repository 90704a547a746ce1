//! `cjson`, with the defaults and the leniency of Lua CJSON 2.1.0. Strings are bytes, and need not be UTF-8.

mod decode;
mod encode;

use mlua::{Error, LuaString, Result, Value};

use crate::lua::native::Library;
use crate::lua::number::LUA_DIGITS;

/// The default limit of nesting, and the most that the stack allows.
const MAX_DEPTH: usize = 1000;

/// What a script can configure, for the rest of its run.
#[derive(Clone, Copy)]
pub struct Settings {
    encode_depth: usize,
    decode_depth: usize,
    digits: usize,
    encode_invalid_numbers: bool,
    keep_buffer: bool,
    /// Whether an array that is too sparse becomes an object instead of an error.
    sparse_convert: bool,
    sparse_ratio: usize,
    sparse_safe: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            encode_depth: MAX_DEPTH,
            decode_depth: MAX_DEPTH,
            digits: LUA_DIGITS,
            encode_invalid_numbers: false,
            keep_buffer: true,
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
        }
    }
}

type Field<T> = fn(&mut Settings) -> &mut T;

pub fn define(library: &Library<'_>) -> Result<()> {
    library.table.raw_set("null", Value::NULL)?;
    library.add("encode", |lua, state, value| lua.create_string(encode::encode(state, &value)?))?;
    library.add("decode", |lua, state, text: LuaString| decode::decode(lua, state, &text.as_bytes()))?;
    define_number(library, "encode_max_depth", MAX_DEPTH, |settings| &mut settings.encode_depth)?;
    define_number(library, "decode_max_depth", MAX_DEPTH, |settings| &mut settings.decode_depth)?;
    define_number(library, "encode_number_precision", LUA_DIGITS, |settings| &mut settings.digits)?;
    define_switch(library, "encode_invalid_numbers", |settings| &mut settings.encode_invalid_numbers)?;
    define_switch(library, "encode_keep_buffer", |settings| &mut settings.keep_buffer)?;
    library.add("encode_sparse_array", |_, state, (convert, ratio, safe): (Value, Option<usize>, Option<usize>)| {
        let old = state.json.get();
        let sparse_convert = switch(convert, old.sparse_convert)?;
        let sparse_ratio = ratio.unwrap_or(old.sparse_ratio);
        let sparse_safe = safe.unwrap_or(old.sparse_safe);
        state.json.set(Settings { sparse_convert, sparse_ratio, sparse_safe, ..old });
        Ok((sparse_convert, sparse_ratio, sparse_safe))
    })
}

fn define_number(library: &Library<'_>, name: &str, max: usize, field: Field<usize>) -> Result<()> {
    library.add(name, move |_, state, value: Option<usize>| {
        let mut settings = state.json.get();
        let value = value.unwrap_or(*field(&mut settings));
        if !(1..=max).contains(&value) {
            return Err(Error::runtime(format!("expected integer between 1 and {max}")));
        }
        *field(&mut settings) = value;
        state.json.set(settings);
        Ok(value)
    })
}

fn define_switch(library: &Library<'_>, name: &str, field: Field<bool>) -> Result<()> {
    library.add(name, move |_, state, value| {
        let mut settings = state.json.get();
        let value = switch(value, *field(&mut settings))?;
        *field(&mut settings) = value;
        state.json.set(settings);
        Ok(value)
    })
}

fn switch(value: Value, current: bool) -> Result<bool> {
    match value {
        Value::Nil => Ok(current),
        Value::Boolean(on) => Ok(on),
        Value::String(word) if word == "on" || word == "off" => Ok(word == "on"),
        _ => Err(Error::runtime("expected a boolean, 'on' or 'off'")),
    }
}
