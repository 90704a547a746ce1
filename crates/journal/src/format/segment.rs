use serde::{Deserialize, Serialize};

use super::{SegmentName, seal, to_text, unseal};
use crate::Result;
use crate::op::Change;

/// The ops of one group commit. A clock probe has none.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Segment {
    /// Repeats the object's name, so that a misplaced copy is detected.
    pub name: SegmentName,
    pub ops: Vec<Change>,
}

impl Segment {
    pub fn encode(&self) -> Vec<u8> {
        seal(&to_text(self))
    }

    pub fn decode(object: &str, bytes: &[u8]) -> Result<Self> {
        unseal(object, bytes)
    }
}
