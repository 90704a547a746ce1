//! Writes each value in its shortest MessagePack form.

use mlua::{Result, Table, Value};

use crate::lua::limits::Meter;
use crate::lua::number::exact_integer;

/// As in Redis, a deeper table becomes nil.
const MAX_DEPTH: usize = 16;

pub struct Encoder<'a> {
    pub meter: &'a Meter,
    pub bytes: Vec<u8>,
}

impl Encoder<'_> {
    pub fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::Boolean(yes) => self.bytes.push(0xc2 + u8::from(*yes)),
            Value::Integer(integer) => self.number(*integer as f64),
            Value::Number(number) => self.number(*number),
            Value::String(text) => {
                let text = text.as_bytes();
                self.meter.check_output(self.bytes.len() + text.len())?;
                match text.len() as u64 {
                    len @ ..32 => self.bytes.push(0xa0 + len as u8),
                    len => self.sized(0xd9, 1, len, len),
                }
                self.bytes.extend_from_slice(&text);
            }
            Value::Table(table) if depth < MAX_DEPTH => self.table(table, depth + 1)?,
            _ => self.bytes.push(0xc0),
        }
        self.meter.check_output(self.bytes.len())
    }

    fn number(&mut self, number: f64) {
        match exact_integer(number) {
            Some(small @ -32..128) => self.bytes.push(small as u8),
            Some(positive @ 0..) => self.sized(0xcc, 1, positive as u64, positive as u64),
            Some(negative) => self.sized(0xd0, 1, (!negative as u64) << 1, negative as u64),
            None if f64::from(number as f32) == number => self.sized(0xca, 4, 0, (number as f32).to_bits().into()),
            None => self.sized(0xcb, 8, 0, number.to_bits()),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let mut len = 0;
        let mut highest = 0;
        table.for_each(|key: Value, _: Value| {
            len += 1;
            highest = key.as_u64().filter(|index| *index > 0).unwrap_or(u64::MAX).max(highest);
            self.meter.check()
        })?;
        let is_array = highest == len;
        match len {
            ..16 => self.bytes.push(if is_array { 0x90 } else { 0x80 } + len as u8),
            _ => self.sized(if is_array { 0xdc } else { 0xde }, 2, len, len),
        }
        match is_array {
            true => table.sequence_values().try_for_each(|item| self.value(&item?, depth)),
            false => table.for_each(|key, value| [key, value].iter().try_for_each(|part| self.value(part, depth))),
        }
    }

    /// Writes `bits` in the first width that holds `magnitude`. Each marker after the given one doubles the width.
    fn sized(&mut self, mut marker: u8, mut width: usize, magnitude: u64, bits: u64) {
        while width < 8 && magnitude >> (8 * width) != 0 {
            marker += 1;
            width *= 2;
        }
        self.bytes.push(marker);
        self.bytes.extend_from_slice(&bits.to_be_bytes()[8 - width..]);
    }
}
