//! The configuration in the shape of release 0.5, which never changes. The node uses [`crate::node`] instead.

mod config;
mod sections;
mod startup;

pub use config::{Config, Extensions};
pub use sections::{Bootstrap, Cluster, Disk, Limits, Log, Node, Oracle, Raft, Server, Storage, Tls};
pub use startup::{Startup, WithoutIds};
