//! The stages of a node's startup. Each is built from the earlier ones, so its signature fixes its place in the order.
//!
//! A stage builds components, and the [parent module](super) starts their duties. The peer pool, the oracle client and the
//! watch on the free space run tasks of their own, which the supervisor does not know.

mod disk;
mod peers;
mod serving;
mod status;

use std::sync::Arc;
use std::time::Instant;

pub use disk::Disk;
use drover_catalog::Version;
use drover_datadir::DataDir;
use drover_types::WallClock;
use drover_wire::proto::v1::IdentifyRequest;
pub use peers::Peers;
pub use serving::Serving;
pub use status::Status;

use super::{NodeError, build, duplicate};

/// This run of the node.
pub struct Process {
    pub started: Instant,
    /// The build's compatibility version.
    pub version: Version,
    /// Distinguishes this process from one that runs on a copy of its data directory.
    pub identity: IdentifyRequest,
    pub wall: Arc<dyn WallClock>,
}

impl Process {
    pub fn new(data: &DataDir, wall: Arc<dyn WallClock>) -> Result<Self, NodeError> {
        let version = build::version().map_err(NodeError::Failed)?;
        Ok(Self { started: Instant::now(), version, identity: duplicate::identify(data), wall })
    }
}
