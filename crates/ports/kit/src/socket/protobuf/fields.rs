//! Reads the fields of an encoded message without allocating.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The value of a field.
#[derive(Debug, Clone, Copy)]
pub enum Encoded<'a> {
    /// An integer, a Boolean or an enum.
    Varint(u64),
    /// A string, a nested message or a packed list, without its length.
    Bytes(&'a [u8]),
    /// A number of fixed width, or a group.
    Other,
}

/// Removes the first field from `message`, and returns its number and value.
///
/// # Errors
/// If the field is malformed or truncated.
pub fn next_field<'a>(message: &mut &'a [u8]) -> Result<Option<(u32, Encoded<'a>)>, DecodeError> {
    if message.is_empty() {
        return Ok(None);
    }
    let (number, wire_type) = decode_key(message)?;
    if wire_type == WireType::Varint {
        return Ok(Some((number, Encoded::Varint(decode_varint(message)?))));
    }
    let start = *message;
    skip_field(wire_type, number, message, DecodeContext::default())?;
    if wire_type != WireType::LengthDelimited {
        return Ok(Some((number, Encoded::Other)));
    }
    let mut value = &start[..start.len() - message.len()];
    let _length = decode_varint(&mut value)?;
    Ok(Some((number, Encoded::Bytes(value))))
}
