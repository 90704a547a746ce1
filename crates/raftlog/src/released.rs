//! Names from earlier releases, kept so that programs written against them still compile.

use std::path::Path;

use crate::gate::FsyncGate;
use crate::{GroupLogReader, LogDir, LogError, NodeLog};

impl FsyncGate {
    #[doc(hidden)]
    pub async fn stands(&self) -> usize {
        self.wait_for_batch().await
    }
}

impl NodeLog {
    #[doc(hidden)]
    pub fn look(dir: &Path) -> Result<LogDir, LogError> {
        Self::inspect(dir)
    }
}

impl GroupLogReader {
    #[doc(hidden)]
    pub async fn in_the_way(&self) -> u64 {
        self.wait_until_blocking_reclaim().await
    }

    #[doc(hidden)]
    pub fn forget(&self, index: u64) {
        self.evict(index);
    }
}
