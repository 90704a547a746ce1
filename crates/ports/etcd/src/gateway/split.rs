//! Finds the end of a JSON object as its text arrives. An object that is too deep or has too many elements is refused
//! before the rest is read.

use tonic::Code;

use crate::schema::{MAX_DEPTH, MAX_ELEMENTS};
use crate::{Error, Result};

/// The deepest nesting of brackets. Two levels of messages take three, because every other message is in a list.
const MAX_NESTING: usize = MAX_DEPTH / 2 * 3 + 2;
/// A limit on commas, which bounds the number of elements. No message has more than 16 fields.
const MAX_COMMAS: usize = 16 * MAX_ELEMENTS;

/// The state of the scan of one object. It leaves the syntax to the parser.
#[derive(Default)]
pub(crate) struct Splitter {
    nesting: usize,
    commas: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Splitter {
    /// Scans the next part of the text. If the object ends in it, returns how much of it belongs to the object.
    pub fn end_in(&mut self, part: &[u8]) -> Result<Option<usize>> {
        for (index, byte) in part.iter().enumerate() {
            match byte {
                _ if self.in_string => {
                    self.in_string = self.is_escaped || *byte != b'"';
                    self.is_escaped = !self.is_escaped && *byte == b'\\';
                }
                _ if self.nesting == 0 && *byte != b'{' => {
                    return Err(Error::new(Code::InvalidArgument, "invalid JSON request: expected an object"));
                }
                b'"' => self.in_string = true,
                b'{' | b'[' if self.nesting < MAX_NESTING => self.nesting += 1,
                b',' if self.commas < MAX_COMMAS => self.commas += 1,
                b'{' | b'[' | b',' => return Err(Error::TOO_MANY_OPS),
                b'}' | b']' if self.nesting == 1 => return Ok(Some(index + 1)),
                b'}' | b']' => self.nesting -= 1,
                _ => {}
            }
        }
        Ok(None)
    }
}
