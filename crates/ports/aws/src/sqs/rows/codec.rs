//! The encoding of values: a version byte, then the fields in order.
//!
//! Integers and flags are LEB128. Strings and lists start with their length, and an option with a flag.

use bytes::{Buf, Bytes};
use prost::encoding::{decode_varint, encode_varint};

use crate::Result;
use crate::sqs::error;

const VERSION: u8 = 1;
/// Larger integers are refused, so that no arithmetic on a damaged row overflows.
pub(super) const INTEGER_BITS: u32 = 49;
/// No stored list is longer.
const MAX_ELEMENTS: u64 = 64;

pub(crate) trait Field: Sized {
    fn write(&self, out: &mut Vec<u8>);
    fn read(input: &mut Bytes) -> Option<Self>;
}

pub(crate) fn encode(value: &impl Field) -> Bytes {
    let mut out = Vec::with_capacity(64);
    out.push(VERSION);
    value.write(&mut out);
    out.into()
}

pub(crate) fn decode<T: Field>(value: &Bytes) -> Result<T> {
    let mut input = value.clone();
    let value = if input.try_get_u8() == Ok(VERSION) { T::read(&mut input) } else { None };
    value.filter(|_| input.is_empty()).ok_or_else(error::damaged)
}

/// Declares the stored order of a struct's fields.
macro_rules! fields {
    ($name:ident: $($field:tt),+) => {
        impl Field for $name {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)+
            }

            fn read(input: &mut Bytes) -> Option<Self> {
                Some(Self { $($field: Field::read(input)?),+ })
            }
        }
    };
}
pub(super) use fields;

impl Field for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        encode_varint(*self, out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        decode_varint(input).ok().filter(|value| *value < 1 << INTEGER_BITS)
    }
}

impl Field for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        input.try_get_u8().ok().filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }
}

impl<const N: usize> Field for [u8; N] {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let mut bytes = [0; N];
        input.try_copy_to_slice(&mut bytes).ok().map(|()| bytes)
    }
}

impl Field for Bytes {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        out.extend_from_slice(self);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let length = usize::try_from(u64::read(input)?).ok()?;
        (length <= input.len()).then(|| input.split_to(length))
    }
}

impl Field for String {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Self::from_utf8(Bytes::read(input)?.to_vec()).ok()
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        self.iter().for_each(|value| value.write(out));
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if bool::read(input)? { T::read(input).map(Some) } else { Some(None) }
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        self.iter().for_each(|element| element.write(out));
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        (0..u64::read(input).filter(|count| *count <= MAX_ELEMENTS)?).map(|_| T::read(input)).collect()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Some((A::read(input)?, B::read(input)?))
    }
}
