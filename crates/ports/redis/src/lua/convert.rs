//! Redis's conversions between replies and Lua values. None of them calls a metamethod.

use bytes::Bytes;
use drover_resp::{Reply, format_double};
use mlua::{IntoLua, Lua, LuaString, MultiValue, Result, Table, Value};

use crate::lua::native::State;
use crate::lua::number;

/// Replies are encoded and dropped recursively, on threads with small stacks.
const MAX_DEPTH: usize = 100;

/// Converts a command's reply for a script that has chosen this protocol.
pub fn to_lua(lua: &Lua, reply: Reply, resp3: bool) -> Result<Value> {
    let string = |bytes: &[u8]| lua.create_string(bytes).map(Value::String);
    let tagged = |tag: &str, value: Value| lua.create_table_from([(tag, value)]).map(Value::Table);
    let nested = |reply| Nested(reply, resp3);
    match reply {
        Reply::Simple(text) => tagged("ok", string(&text)?),
        Reply::Error(text) => tagged("err", string(&text)?),
        Reply::Integer(integer) => Ok(Value::Number(integer as f64)),
        Reply::Null | Reply::NullArray => Ok(if resp3 { Value::Nil } else { Value::Boolean(false) }),
        Reply::Boolean(yes) => Ok(if resp3 { Value::Boolean(yes) } else { Value::Number(yes.into()) }),
        Reply::Double(double) if resp3 => tagged("double", Value::Number(double)),
        Reply::Double(double) => string(format_double(double).as_ref()),
        Reply::BigNumber(digits) if resp3 => tagged("big_number", string(&digits)?),
        Reply::Verbatim(text) if resp3 => {
            let fields = [("format", string(b"txt")?), ("string", string(&text)?)];
            tagged("verbatim_string", Value::Table(lua.create_table_from(fields)?))
        }
        Reply::Bulk(bytes) | Reply::BigNumber(bytes) | Reply::Verbatim(bytes) => string(&bytes),
        Reply::Map(pairs) if resp3 => {
            let pairs = pairs.into_iter().map(|(key, value)| (nested(key), nested(value)));
            tagged("map", Value::Table(lua.create_table_from(pairs)?))
        }
        Reply::Map(pairs) => to_lua(lua, Reply::array(pairs.into_iter().flat_map(<[_; 2]>::from)), resp3),
        Reply::Set(items) if resp3 => {
            tagged("set", Value::Table(lua.create_table_from(items.into_iter().map(|item| (nested(item), true)))?))
        }
        Reply::Array(items) | Reply::Set(items) => {
            lua.create_sequence_from(items.into_iter().map(nested)).map(Value::Table)
        }
        _ => Err(mlua::Error::runtime("the command's reply has no Lua form")),
    }
}

struct Nested(Reply, bool);

impl IntoLua for Nested {
    fn into_lua(self, lua: &Lua) -> Result<Value> {
        to_lua(lua, self.0, self.1)
    }
}

/// Copies values out of the Lua heap. It limits their total size, because a small table can reference one large value
/// many times.
pub struct Exporter<'a> {
    state: &'a State,
    bytes: usize,
}

impl<'a> Exporter<'a> {
    pub fn new(state: &'a State) -> Self {
        Self { state, bytes: 0 }
    }

    /// Converts the arguments of `redis.call`, unless one has the wrong type.
    pub fn command(&mut self, args: MultiValue) -> Result<Option<Vec<Bytes>>> {
        let argument = |value| match value {
            Value::String(text) => self.bytes(&text).map(Some),
            other => Ok(number::of(&other).map(|number| number::format(number, 17).into())),
        };
        args.into_iter().map(argument).collect()
    }

    /// Converts a script's result.
    pub fn reply(&mut self, value: Value, depth: usize) -> Result<Reply> {
        self.count(2 * size_of::<Reply>())?;
        Ok(match value {
            _ if depth > MAX_DEPTH => Reply::Error("ERR reached lua stack limit".into()),
            Value::String(text) => Reply::Bulk(self.bytes(&text)?),
            Value::Boolean(yes) if self.state.resp3.get() => Reply::Boolean(yes),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Table(table) => self.table(&table, depth + 1)?,
            other => number::of(&other).map(number::truncate).into(),
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Reply> {
        if let Value::String(text) = table.raw_get("err")? {
            return Ok(Reply::Error(one_line(&self.bytes(&text)?)));
        }
        if let Value::String(text) = table.raw_get("ok")? {
            return Ok(Reply::Simple(one_line(&self.bytes(&text)?)));
        }
        if let Some(double) = number::of(&table.raw_get("double")?) {
            return Ok(Reply::Double(double));
        }
        if let Value::String(digits) = table.raw_get("big_number")? {
            return Ok(Reply::BigNumber(one_line(&self.bytes(&digits)?)));
        }
        if let Value::Table(fields) = table.raw_get("verbatim_string")?
            && let (Value::String(_), Value::String(text)) = (fields.raw_get("format")?, fields.raw_get("string")?)
        {
            return Ok(Reply::Verbatim(self.bytes(&text)?));
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let mut pair = |(key, value)| Ok((self.reply(key, depth)?, self.reply(value, depth)?));
            return map.pairs().map(|entry| pair(entry?)).collect::<Result<_>>().map(Reply::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<_, Value>().map(|entry| self.reply(entry?.0, depth));
            return members.collect::<Result<_>>().map(Reply::Set);
        }
        table.sequence_values().map(|item| self.reply(item?, depth)).collect::<Result<_>>().map(Reply::Array)
    }

    fn bytes(&mut self, text: &LuaString) -> Result<Bytes> {
        let text = text.as_bytes();
        self.count(text.len()).map(|()| Bytes::copy_from_slice(&text))
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        self.state.meter.check_output(self.bytes)
    }
}

pub fn one_line(text: &[u8]) -> Bytes {
    text.iter().map(|byte| if b"\r\n".contains(byte) { b' ' } else { *byte }).collect()
}
