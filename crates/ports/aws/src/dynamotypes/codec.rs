//! The stored form of an item: a format byte, then a map. Integers are LEB128, and a value starts with a tag.
//!
//! | part | bytes |
//! |---|---|
//! | string, byte string | the length, then the bytes |
//! | number | `2 * coefficient + sign`, then `2 * abs(exponent) + sign`, where the sign is 1 if negative |
//! | list | the count, then the values |
//! | map | the count, then each name and its value, in ascending order |
//! | set | the count, then the members without tags, in ascending order |
//!
//! An item has one encoding, and the decoder refuses any other.

use std::collections::BTreeSet;

use crate::dynamotypes::value::MAX_NESTING;
use crate::dynamotypes::{Error, Item, Number, Value};

const FORMAT: u8 = 1;

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const STRING: u8 = 3;
const NUMBER: u8 = 4;
const BINARY: u8 = 5;
const LIST: u8 = 6;
const MAP: u8 = 7;
const STRING_SET: u8 = 8;
const NUMBER_SET: u8 = 9;
const BINARY_SET: u8 = 10;

/// Encodes an item for storage.
pub fn encode_item(item: &Item) -> Vec<u8> {
    let mut writer = Writer(Vec::with_capacity(256));
    writer.tag(FORMAT).map(item);
    writer.0
}

/// Decodes the result of [`encode_item`], or fails with [`Error::Corrupt`].
pub fn decode_item(bytes: &[u8]) -> Result<Item, Error> {
    let mut reader = Reader(bytes.strip_prefix(&[FORMAT]).ok_or(Error::Corrupt)?);
    reader.map(1).filter(|_| reader.0.is_empty()).ok_or(Error::Corrupt)
}

struct Writer(Vec<u8>);

impl Writer {
    fn value(&mut self, value: &Value) {
        match value {
            Value::Null => self.0.push(NULL),
            Value::Bool(false) => self.0.push(FALSE),
            Value::Bool(true) => self.0.push(TRUE),
            Value::S(text) => self.tag(STRING).bytes(text),
            Value::N(number) => self.tag(NUMBER).number(number),
            Value::B(bytes) => self.tag(BINARY).bytes(bytes),
            Value::L(list) => self.tag(LIST).sequence(list.iter(), Self::value),
            Value::M(map) => self.tag(MAP).map(map),
            Value::Ss(set) => self.tag(STRING_SET).sequence(set.iter(), Self::bytes),
            Value::Ns(set) => self.tag(NUMBER_SET).sequence(set.iter(), Self::number),
            Value::Bs(set) => self.tag(BINARY_SET).sequence(set.iter(), Self::bytes),
        }
    }

    fn tag(&mut self, tag: u8) -> &mut Self {
        self.0.push(tag);
        self
    }

    fn map(&mut self, map: &Item) {
        self.sequence(map.iter(), |writer, (name, value)| {
            writer.bytes(name);
            writer.value(value);
        });
    }

    fn sequence<T>(&mut self, members: impl ExactSizeIterator<Item = T>, write: fn(&mut Self, T)) {
        self.integer(members.len() as u128);
        members.for_each(|member| write(self, member));
    }

    fn number(&mut self, number: &Number) {
        let (negative, coefficient, exponent) = number.parts();
        self.integer(2 * coefficient + u128::from(negative));
        self.integer(2 * u128::from(exponent.unsigned_abs()) + u128::from(exponent < 0));
    }

    fn bytes(&mut self, bytes: impl AsRef<[u8]>) {
        self.integer(bytes.as_ref().len() as u128);
        self.0.extend_from_slice(bytes.as_ref());
    }

    fn integer(&mut self, mut integer: u128) {
        while integer >= 0x80 {
            self.0.push(integer as u8 | 0x80);
            integer >>= 7;
        }
        self.0.push(integer as u8);
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn value(&mut self, level: usize) -> Option<Value> {
        if level > MAX_NESTING {
            return None;
        }
        Some(match *self.0.split_off_first()? {
            NULL => Value::Null,
            FALSE => Value::Bool(false),
            TRUE => Value::Bool(true),
            STRING => Value::S(self.string()?),
            NUMBER => Value::N(self.number()?),
            BINARY => Value::B(self.bytes()?),
            LIST => Value::L((0..self.integer()?).map(|_| self.value(level + 1)).collect::<Option<_>>()?),
            MAP => Value::M(self.map(level + 1)?),
            STRING_SET => Value::Ss(self.set(Self::string)?),
            NUMBER_SET => Value::Ns(self.set(Self::number)?),
            BINARY_SET => Value::Bs(self.set(Self::bytes)?),
            _ => return None,
        })
    }

    fn map(&mut self, level: usize) -> Option<Item> {
        let mut map = Item::new();
        for _ in 0..self.integer()? {
            let name = self.string().filter(|name| map.keys().next_back() < Some(name))?;
            map.insert(name, self.value(level)?);
        }
        Some(map)
    }

    fn set<T: Ord>(&mut self, read: fn(&mut Self) -> Option<T>) -> Option<BTreeSet<T>> {
        let members: Vec<T> = (0..self.integer()?).map(|_| read(self)).collect::<Option<_>>()?;
        (!members.is_empty() && members.is_sorted_by(|a, b| a < b)).then(|| members.into_iter().collect())
    }

    fn number(&mut self) -> Option<Number> {
        let signed = self.integer()?;
        let negative = signed % 2 == 1;
        let coefficient = signed / 2;
        let exponent = match i64::from(u16::try_from(self.integer()?).ok()?) {
            1 => return None,
            odd if odd % 2 == 1 => -(odd / 2),
            even => even / 2,
        };
        let number = Number::new(negative, coefficient, exponent).ok()?;
        (number.parts() == (negative, coefficient, exponent)).then_some(number)
    }

    fn string(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?).ok()
    }

    fn bytes(&mut self) -> Option<Vec<u8>> {
        let length = usize::try_from(self.integer()?).ok()?;
        self.0.split_off(..length).map(Vec::from)
    }

    fn integer(&mut self) -> Option<u128> {
        let mut integer = 0;
        for shift in (0..u128::BITS).step_by(7) {
            let byte = *self.0.split_off_first()?;
            integer |= u128::from(byte & 0x7f).checked_mul(1 << shift)?;
            if byte < 0x80 {
                return (byte != 0 || shift == 0).then_some(integer);
            }
        }
        None
    }
}
