//! Translates a request from JSON by protobuf's rules.
//!
//! A field has its own name or that in camel case, an integer is a number or a string, an enum is a name or a number,
//! and bytes are in either alphabet of base64. Unknown fields and nulls are skipped.

use std::fmt;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use tonic::Code;

use crate::Error;
use crate::schema::{Field, Kind, Schema};

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
static BASE64: [GeneralPurpose; 2] = [GeneralPurpose::new(&STANDARD, LENIENT), GeneralPurpose::new(&URL_SAFE, LENIENT)];
/// The magnitude from which an `f64` no longer represents every integer, so a JSON number may have been rounded.
const INEXACT: f64 = (1u64 << 53) as f64;
/// Lengths are padded to this size, so that they can be filled in after their contents.
const LENGTH_BYTES: usize = 5;

/// Encodes an object that the splitter has accepted.
pub(crate) fn parse(schema: &Schema, text: &[u8]) -> crate::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    match serde_json::Deserializer::from_slice(text).deserialize_map(Object { schema, out: &mut out }) {
        Ok(()) => Ok(out),
        Err(error) => Err(Error::new(Code::InvalidArgument, format!("invalid JSON request: {error}"))),
    }
}

/// Encodes the fields of a message.
struct Object<'a> {
    schema: &'a Schema,
    out: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let mut set: Vec<&Field> = Vec::new();
        while let Some(name) = entries.next_key::<String>()? {
            let Some(field) =
                self.schema.fields.iter().find(|field| field.name == name || field.camel_case_name == name)
            else {
                entries.next_value::<IgnoredAny>()?;
                continue;
            };
            let start = self.out.len();
            entries.next_value_seed(Value { field, is_item: false, out: self.out })?;
            if self.out.len() == start {
                continue;
            }
            // Refuse a duplicate field, or a second member of a oneof. Protobuf would silently keep the last one, which
            // could drop an operation.
            let clashes =
                |other: &&&Field| other.number == field.number || (field.oneof.is_some() && other.oneof == field.oneof);
            if let Some(other) = set.iter().find(clashes) {
                return Err(de::Error::custom(format!("field {name} cannot follow field {}", other.name)));
            }
            set.push(field);
        }
        Ok(())
    }
}

/// Encodes the value of a field, or one item of its list.
struct Value<'a> {
    field: &'a Field,
    is_item: bool,
    out: &'a mut Vec<u8>,
}

impl<'a> Value<'a> {
    /// `None` if the value must be a list.
    fn kind(&self) -> Option<&'a Kind> {
        (self.is_item || !self.field.is_repeated).then_some(&self.field.kind)
    }

    fn integer<E: de::Error>(self, number: Option<i128>) -> Result<(), E> {
        let encoded = number.and_then(|number| match self.kind()? {
            Kind::Int64 => i64::try_from(number).ok().map(i64::cast_unsigned),
            Kind::Uint64 => u64::try_from(number).ok(),
            Kind::Enum(_) => i32::try_from(number).ok().map(|number| i64::from(number).cast_unsigned()),
            _ => None,
        });
        self.varint(encoded)
    }

    fn varint<E: de::Error>(self, number: Option<u64>) -> Result<(), E> {
        encode_key(self.field.number, WireType::Varint, self.out);
        encode_varint(number.ok_or_else(|| invalid(self.field))?, self.out);
        Ok(())
    }

    fn delimited<E>(self, write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Result<(), E> {
        encode_key(self.field.number, WireType::LengthDelimited, self.out);
        self.out.extend::<[u8; LENGTH_BYTES]>([0x80, 0x80, 0x80, 0x80, 0]);
        let start = self.out.len();
        write(self.out)?;
        let length = self.out.len() - start;
        for (index, byte) in self.out[start - LENGTH_BYTES..start].iter_mut().enumerate() {
            *byte |= (length >> (7 * index)) as u8 & 0x7f;
        }
        Ok(())
    }
}

/// The error for a value of the wrong type. It does not quote the value, which may be large or secret.
fn invalid<E: de::Error>(field: &Field) -> E {
    let expected = match &field.kind {
        Kind::Bool => "true or false",
        Kind::Int64 | Kind::Uint64 => "a 64-bit integer",
        Kind::Enum(values) => &values.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" or "),
        Kind::Bytes => "base64",
        Kind::String => "a string",
        Kind::Message(_) => "an object",
    };
    let list = if field.is_repeated { "a list, with each item " } else { "" };
    E::custom(format!("field {} must be {list}{expected}", field.name))
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.field.name)
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        if self.is_item { Err(invalid(self.field)) } else { Ok(()) }
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        let encoded = matches!(self.kind(), Some(Kind::Bool)).then_some(value.into());
        self.varint(encoded)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<(), E> {
        self.integer(Some(number.into()))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<(), E> {
        self.integer(Some(number.into()))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<(), E> {
        self.integer((number.fract() == 0.0 && number.abs() < INEXACT).then_some(number as i128))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        let field = self.field;
        match self.kind() {
            Some(Kind::String) => self.delimited(|out| {
                out.extend_from_slice(text.as_bytes());
                Ok(())
            }),
            Some(Kind::Bytes) => {
                let base64 = &BASE64[usize::from(text.contains('-') || text.contains('_'))];
                // Ruby and the `base64` command wrap long lines. Accept the line breaks, as etcd's Go decoder does.
                let text = if text.contains('\n') { &text.replace(['\r', '\n'], "") } else { text };
                self.delimited(|out| base64.decode_vec(text, out).map_err(|_| invalid(field)))
            }
            Some(Kind::Enum(values)) => {
                self.integer(values.iter().find(|(name, _)| name == text).map(|(_, number)| (*number).into()))
            }
            _ => self.integer(text.parse().ok()),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if self.kind().is_some() {
            return Err(invalid(self.field));
        }
        while items.next_element_seed(Value { field: self.field, is_item: true, out: self.out })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<(), A::Error> {
        match self.kind() {
            Some(Kind::Message(schema)) => {
                self.delimited(|out| Object { schema: schema.get(), out }.visit_map(entries))
            }
            _ => Err(invalid(self.field)),
        }
    }
}
