//! Reads the fields of an encoded message without allocating.

use prost::encoding::{WireType, decode_key, decode_varint};

use super::malformed;
use crate::Result;

/// The value of a field.
pub(crate) enum Encoded<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
}

/// Removes the first field from `message`, and returns its number and value.
pub(crate) fn next_field<'a>(message: &mut &'a [u8]) -> Result<Option<(u32, Encoded<'a>)>> {
    if message.is_empty() {
        return Ok(None);
    }
    let (number, wire_type) = decode_key(message).map_err(malformed)?;
    let length = match wire_type {
        WireType::Varint => return Ok(Some((number, Encoded::Varint(decode_varint(message).map_err(malformed)?)))),
        WireType::LengthDelimited => usize::try_from(decode_varint(message).map_err(malformed)?).map_err(malformed)?,
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::StartGroup | WireType::EndGroup => return Err(malformed("groups are not supported")),
    };
    let bytes = message.split_off(..length).ok_or_else(|| malformed("unexpected EOF"))?;
    Ok(Some((number, Encoded::Bytes(bytes))))
}
