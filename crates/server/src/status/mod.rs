//! What a node knows and reports about itself and its peers.
//!
//! # Model
//!
//! A [`NodeView`] holds handles on the node's components, and computes its status and its readiness from them.
//! [`Nodes`] adds the statistics of the local replicas, and fetches the same status from other nodes. The services, the
//! probes and the planner all read these two.
//!
//! # Invariants
//!
//! - Nothing here changes replicated state, and the cached topology may lag behind the catalog.
//! - A peer that does not respond in time has a status with an error. It never fails the whole report.

pub mod clock;
mod faults;
mod forks;
mod metrics;
mod nodes;
pub(crate) mod ports;
mod readiness;
mod repairs;
pub(crate) mod resources;
mod statistics;
pub mod topology;
mod version_gate;
mod view;

use clock::NodeClock;
pub(crate) use faults::Faults;
pub(crate) use metrics::export_replica;
pub use nodes::Nodes;
pub(crate) use readiness::REPAIR_CHECK;
pub use readiness::{Check, Readiness, ReadinessReport, ReadinessSlot};
pub(crate) use statistics::busiest_range;
pub use version_gate::VersionGate;
pub use view::NodeView;
pub(crate) use view::{index, leads_majority};
