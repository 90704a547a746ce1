//! Decodes MessagePack directly into Lua values. Nothing is allocated in advance for a length that the input declares.

use mlua::{Error, Lua, Result, Value};

use crate::lua::Abort;
use crate::lua::limits::Meter;

const MAX_DEPTH: usize = 1000;

pub struct Decoder<'a> {
    pub lua: &'a Lua,
    pub meter: &'a Meter,
    pub rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    pub fn value(&mut self, depth: usize) -> Result<Value> {
        self.meter.check()?;
        let marker = self.take(1)?[0];
        Ok(match marker {
            ..0x80 | 0xe0.. => Value::Number(marker.cast_signed().into()),
            0x80..0xa0 => self.table(marker < 0x90, (marker & 15).into(), depth)?,
            0xa0..0xc0 => self.string((marker & 31).into())?,
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(marker == 0xc3),
            0xca => Value::Number(f32::from_bits(self.unsigned(4)? as u32).into()),
            0xcb => Value::Number(f64::from_bits(self.unsigned(8)?)),
            // Redis reads even the unsigned 64-bit form as signed.
            0xcc..=0xcf => Value::Number(self.unsigned(1 << (marker & 3))?.cast_signed() as f64),
            0xd0..=0xd3 => {
                let unused = 64 - (8 << (marker & 3));
                Value::Number(((self.unsigned(1 << (marker & 3))? << unused).cast_signed() >> unused) as f64)
            }
            0xd9..=0xdb => self.unsigned(1 << (marker - 0xd9)).and_then(|len| self.string(len))?,
            0xdc..=0xdf => self.unsigned(2 << (marker & 1)).and_then(|len| self.table(marker >= 0xde, len, depth))?,
            _ => return Err(Error::runtime("Bad data format in input.")),
        })
    }

    fn table(&mut self, is_map: bool, len: u64, depth: usize) -> Result<Value> {
        if depth == MAX_DEPTH {
            return Err(self.meter.abort(Abort::Depth));
        }
        let table = self.lua.create_table()?;
        for index in 1..=len {
            let key = if is_map { self.value(depth + 1)? } else { Value::Number(index as f64) };
            table.raw_set(key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn string(&mut self, len: u64) -> Result<Value> {
        self.lua.create_string(self.take(len as usize)?).map(Value::String)
    }

    fn unsigned(&mut self, width: usize) -> Result<u64> {
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..len).ok_or_else(|| Error::runtime("Missing bytes in input."))
    }
}
