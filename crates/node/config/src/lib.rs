//! Configuration from a TOML file, environment variables and command line flags.
//!
//! # Model
//!
//! [`SECTIONS`] lists all settings; the same macro declares the typed sections of [`Config`].
//! The setting `raft.heartbeat_ms` is
//! `heartbeat_ms` in section `[raft]` of the file, the variable `DROVER_RAFT_HEARTBEAT_MS` and the flag
//! `--raft-heartbeat-ms`. Precedence, highest first: flag, variable, file, default. A start without a file may also
//! take the settings that are [`Remembered`] from the last one.
//!
//! # Invariants
//!
//! - Unknown names in the file are errors, as are unknown variables with the prefix of a section, except those that
//!   Kubernetes injects. For a section that release 0.4 lacks, they are only [`Sources::warnings`].
//! - Loading reports all problems together, each with its file position, variable or flag.
//! - Errors do not cascade. Constraints apply only between valid settings, a misspelled setting is not also reported as
//!   missing, and parsing of the file stops at the first TOML syntax error.
//! - A loaded [`Config`] is valid: all ranges and constraints between settings hold.

mod bootstrap;
mod config;
mod error;
mod etcd;
mod file;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod hosts;
mod kubernetes;
mod patterns;
mod ports;
mod preset;
mod read;
mod remembered;
pub mod render;
mod rules;
mod sizing;
mod startup;
mod table;
mod tiling;
mod tls;
mod value;
mod variables;

pub use bootstrap::{BootstrapGroup, BootstrapNode, RouteSpec};
pub use bytesize::ByteSize;
pub use error::{ConfigError, Origin, Problem};
pub use etcd::EtcdVersion;
pub use hosts::HostNames;
pub use patterns::KeyPatterns;
pub use ports::{KeyspaceName, KeyspaceSpec, MasterName, PORTS, PortSpec, RedisVersion};
pub use read::Sources;
pub use remembered::Remembered;
pub use sizing::{Machine, Memory};
pub use startup::{SHORT_FLAGS, ShortFlag, Startup, WithoutIds};
pub use table::{Config, Log, Node, SECTIONS, Section, Server, Setting, all};
pub use tls::{TlsStage, TlsVersion};
pub use value::{Address, Addresses, Kind, LogFilter, LogFormat, ReadMode, Zone};

#[cfg(test)]
mod tests;
