//! Names and signatures from earlier releases.

use drover_config::Config;

use crate::disk::{DiskState, DiskUse};
use crate::{DataDir, DataDirError, Role, StartRecord};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceUse {
    Nothing,
    Little,
    Room,
}

#[doc(hidden)]
impl DiskState {
    pub fn refuses(&self, space_use: SpaceUse) -> bool {
        self.is_too_full_for(match space_use {
            SpaceUse::Nothing => DiskUse::Negligible,
            SpaceUse::Little => DiskUse::Temporary,
            SpaceUse::Room => DiskUse::Permanent,
        })
    }

    pub fn has_room(&self, bytes: u64) -> bool {
        self.has_space(bytes)
    }
}

#[doc(hidden)]
impl DataDir {
    pub fn note_nodes(&self, addresses: &[String]) -> Result<(), DataDirError> {
        self.save_nodes(addresses)
    }

    pub fn note_promise(&self, election_max_ms: u64) -> Result<(), DataDirError> {
        self.save_promise(election_max_ms)
    }
}

#[doc(hidden)]
impl StartRecord {
    pub fn new(role: Role, config: &Config) -> Self {
        Self::of(role, &config.into())
    }

    pub fn restore(self, config: &mut Config, has_addresses: bool) {
        let mut filled = (&*config).into();
        self.fill_in(&mut filled, has_addresses);
        *config = filled.into();
    }
}
