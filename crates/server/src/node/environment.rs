use std::path::Path;
use std::sync::Arc;

use drover_raftgroup::{ClockLead, clock_lead};
use drover_raftlog::{LogError, LogOptions, NodeLog};
use drover_types::WallClock;

use super::{NodeView, SystemClock};

/// Opens the Raft log in a directory.
pub type OpenLog = Box<dyn FnOnce(&Path, LogOptions) -> Result<NodeLog, LogError> + Send>;

/// The host facilities that a node uses besides its data directory. A simulation replaces these and the ones in
/// [`drover_seams`].
pub struct Environment {
    /// The wall clock.
    pub wall: Arc<dyn WallClock>,
    /// Detects that the machine was suspended.
    pub clock_lead: ClockLead,
    /// Opens the Raft log.
    pub open_log: OpenLog,
    /// Whether stores compact only during explicit flushes ([`drover_mvcc::StoreEnvOptions::in_step`]).
    pub stores_in_step: bool,
    /// Called with a view of the node before its replicas open.
    pub observe: Box<dyn FnOnce(&NodeView) + Send>,
}

impl Environment {
    /// The production environment.
    pub fn machine() -> Self {
        Self {
            wall: Arc::new(SystemClock),
            clock_lead: clock_lead(),
            open_log: Box::new(NodeLog::open),
            stores_in_step: false,
            observe: Box::new(|_| {}),
        }
    }
}
