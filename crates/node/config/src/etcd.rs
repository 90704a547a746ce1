//! The meaning of the `[etcd]` section.

use super::value::{Address, Kind, SettingValue};
use crate::Config;

/// A release of etcd. It has exactly three numbers, because Patroni parses them as integers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("{}.{}.{}", _0[0], _0[1], _0[2])]
pub struct EtcdVersion([u16; 3]);

impl EtcdVersion {
    /// The version of a cluster whose members all run this release.
    #[must_use]
    pub fn of_cluster(self) -> Self {
        Self([self.0[0], self.0[1], 0])
    }
}

impl SettingValue for EtcdVersion {
    const KIND: Kind = Kind::Text("version");

    fn from_text(text: &str) -> Result<Self, String> {
        match text.split('.').map(str::parse).collect::<Result<Vec<u16>, _>>().as_deref() {
            Ok(&[3, minor, patch]) => Ok(Self([3, minor, patch])),
            _ => Err(format!("{text:?} is not a release of etcd 3, such as 3.5.24")),
        }
    }
}

impl Config {
    /// The keyspace that the etcd port serves.
    pub fn etcd_keyspace(&self) -> &str {
        self.etcd.keyspace.as_ref().map_or(drover_types::protocols::ETCD.name, super::KeyspaceName::as_str)
    }

    /// The timestamp step that the etcd port sets if the cluster has none.
    pub fn etcd_timestamp_step(&self) -> u64 {
        self.etcd.timestamp_step.unwrap_or(512)
    }

    /// The address at which etcd clients reach this node, if it has that port.
    pub fn advertised_etcd(&self) -> Option<Address> {
        Some(self.advertised(self.etcd.listen?, self.etcd.advertise.as_ref()))
    }
}
