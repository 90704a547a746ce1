use serde::{Deserialize, Serialize};

use super::{Progress, seal, to_text, unseal};
use crate::state::State;
use crate::{Error, Result};

/// The state after all folded segments.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rollup {
    /// 1 when seeded, and one more after each compaction. 0 stands for a rollup that is not stored.
    pub generation: u64,
    pub folded: Progress,
    pub state: State,
}

impl Rollup {
    pub fn encode(&self) -> Vec<u8> {
        seal(&to_text(self))
    }

    pub fn decode(object: &str, bytes: &[u8]) -> Result<Self> {
        match unseal(object, bytes)? {
            Self { generation: 0 | u64::MAX, .. } => Err(Error::damaged(object, "its generation is out of range")),
            rollup => Ok(rollup),
        }
    }
}
