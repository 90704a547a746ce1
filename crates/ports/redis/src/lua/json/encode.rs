//! `cjson.encode`.

use mlua::{Error, Result, Table, Value};

use super::Settings;
use crate::lua::limits::Meter;
use crate::lua::native::State;
use crate::lua::number;

pub fn encode(state: &State, value: &Value) -> Result<Vec<u8>> {
    let mut encoder = Encoder { meter: &state.meter, settings: state.json.get(), text: Vec::new() };
    encoder.value(value, 0)?;
    Ok(encoder.text)
}

struct Encoder<'a> {
    meter: &'a Meter,
    settings: Settings,
    text: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            _ if value.is_nil() || value.is_null() => self.text.extend(b"null"),
            Value::Boolean(yes) => self.text.extend(yes.to_string().bytes()),
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => self.text.extend(self.number(value, "type not supported")?.bytes()),
        }
        self.meter.check_output(self.text.len())
    }

    fn number(&self, value: &Value, otherwise: &str) -> Result<String> {
        match number::of(value) {
            Some(number) if number.is_finite() || self.settings.encode_invalid_numbers => {
                Ok(if number.is_nan() { "nan".to_owned() } else { number::format(number, self.settings.digits) })
            }
            Some(_) => Err(Error::runtime("Cannot serialise number: must not be NaN or Inf")),
            None => Err(Error::runtime(format!("Cannot serialise {}: {otherwise}", value.type_name()))),
        }
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        self.text.push(b'"');
        for chunk in bytes.chunks(64 << 10) {
            for &byte in chunk {
                match byte {
                    b'"' | b'\\' | b'/' => self.text.extend([b'\\', byte]),
                    8..=10 | 12 | 13 => self.text.extend([b'\\', b"btn fr"[usize::from(byte) - 8]]),
                    ..0x20 | 0x7f => self.text.extend(format!("\\u{byte:04x}").bytes()),
                    _ => self.text.push(byte),
                }
            }
            self.meter.check_output(self.text.len())?;
        }
        self.text.push(b'"');
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        if let Some(len) = self.array_len(table)? {
            for index in 1..=len {
                self.text.push(if index == 1 { b'[' } else { b',' });
                self.value(&table.raw_get(index)?, depth)?;
            }
            self.text.push(b']');
            return Ok(());
        }
        self.text.push(b'{');
        for (index, pair) in table.pairs().enumerate() {
            let (key, value) = pair?;
            self.text.extend((index > 0).then_some(b','));
            match key {
                Value::String(name) => self.string(&name.as_bytes())?,
                key => self.string(self.number(&key, "table key must be a number or string")?.as_bytes())?,
            }
            self.text.push(b':');
            self.value(&value, depth)?;
        }
        self.text.push(b'}');
        Ok(())
    }

    /// The table's length if it encodes as a JSON array. `None` for an object, which includes the empty table.
    fn array_len(&self, table: &Table) -> Result<Option<usize>> {
        let mut len = 0;
        let mut items = 0usize;
        for pair in table.pairs::<Value, Value>() {
            self.meter.check()?;
            let Value::Integer(index @ 1..) = pair?.0 else { return Ok(None) };
            len = len.max(index as usize);
            items += 1;
        }
        let Settings { sparse_convert, sparse_ratio, sparse_safe, .. } = self.settings;
        let is_sparse = sparse_ratio > 0 && len > items.saturating_mul(sparse_ratio).max(sparse_safe);
        if is_sparse && !sparse_convert {
            return Err(Error::runtime("Cannot serialise table: excessively sparse array"));
        }
        Ok((len > 0 && !is_sparse).then_some(len))
    }
}
