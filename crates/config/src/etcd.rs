//! The meaning of the `[etcd]` section.

use super::Config;
use super::value::Address;

impl Config {
    /// The keyspace that the etcd port serves.
    pub fn etcd_keyspace(&self) -> &str {
        self.etcd.keyspace.as_ref().map_or(drover_protocols::ETCD.name, super::KeyspaceName::as_str)
    }

    /// The timestamp step that the etcd port sets if the cluster has none.
    pub fn etcd_timestamp_step(&self) -> u64 {
        self.etcd.timestamp_step.unwrap_or(512)
    }

    /// The address at which etcd clients reach this node, if it has that port.
    pub fn advertised_etcd(&self) -> Option<Address> {
        let listen = self.etcd.listen?;
        Some(self.etcd.advertise.clone().unwrap_or_else(|| match listen.ip().is_unspecified() {
            true => self.advertised_grpc().with_port(listen.port()),
            false => listen.into(),
        }))
    }
}
