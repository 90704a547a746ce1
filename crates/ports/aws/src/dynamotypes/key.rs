//! Key attributes as bytes that sort like their values.
//!
//! | value | bytes |
//! |---|---|
//! | negative number | `01`, then the 17 bytes of its absolute value, inverted |
//! | zero | `02`, then 17 zeros |
//! | positive number | `03`, the leading digit's power of ten plus 130, the digits padded to 38 as a big-endian `u128` |
//! | string | `04`, then its UTF-8 in [`memcomparable`] form |
//! | byte string | `05`, then its [`memcomparable`] form |
//!
//! No key is a prefix of another, so anything may follow one without changing the order.

use drover_types::memcomparable;

use crate::dynamotypes::Value;
use crate::dynamotypes::error::{Result, invalid_parameter};

const STRING: u8 = 4;
const BINARY: u8 = 5;

impl Value {
    /// Appends the key: 18 bytes for a number, and at most `2 * length + 3` for a string or a byte string. Fails for
    /// other types.
    pub fn encode_key(&self, out: &mut Vec<u8>) -> Result<()> {
        if let Self::N(number) = self {
            let (sign, magnitude, digits) = number.sort_key();
            out.extend([sign, magnitude]);
            out.extend(digits.to_be_bytes());
        } else {
            let (tag, bytes) = self.tagged_bytes()?;
            out.push(tag);
            memcomparable::encode_into(bytes, out);
        }
        Ok(())
    }

    /// Appends the prefix of exactly the keys that begin with this string or byte string. Fails for other types.
    pub fn encode_key_prefix(&self, out: &mut Vec<u8>) -> Result<()> {
        let (tag, bytes) = self.tagged_bytes()?;
        out.push(tag);
        memcomparable::encode_open_into(bytes, out);
        Ok(())
    }

    fn tagged_bytes(&self) -> Result<(u8, &[u8])> {
        match self {
            Self::S(text) => Ok((STRING, text.as_bytes())),
            Self::B(bytes) => Ok((BINARY, bytes)),
            _ => Err(invalid_parameter(&format!("Type mismatch for key, actual: {}", self.type_name()))),
        }
    }
}
