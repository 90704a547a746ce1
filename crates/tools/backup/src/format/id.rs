//! The names of backups and restores.

use std::str::FromStr;

use chrono::DateTime;
use drover_client::Timestamp;
use serde::{Deserialize, Serialize};

/// Names a backup or a restore, as in `20261228-073443-5f0c9a1e`. Always safe as a file name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display)]
#[serde(try_from = "String")]
pub struct Id(String);

impl Id {
    pub(crate) fn new(now: Timestamp, random: u32) -> Self {
        let time = DateTime::from_timestamp_millis(now.physical().unix_ms().cast_signed()).expect("48 bits fit");
        // Years after 9999 are formatted with a sign.
        Self(format!("{}-{random:08x}", time.format("%Y%m%d-%H%M%S")).replace('+', ""))
    }

    /// The name of the backup's GC hold.
    pub fn hold(&self) -> String {
        format!("backup/{self}")
    }

    /// The name of the GC hold of a restore in place.
    pub(crate) fn restore_hold(&self) -> String {
        format!("restore/{self}")
    }
}

impl TryFrom<String> for Id {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            true => Ok(Self(text)),
            false => Err(format!("{text:?} is not an id; `drover backup list` shows the ids")),
        }
    }
}

impl FromStr for Id {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.to_owned().try_into()
    }
}
