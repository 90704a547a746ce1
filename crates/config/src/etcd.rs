//! The meaning of the `[etcd]` section.

use super::Config;
use super::value::{Address, Kind, SettingValue};

/// The name of a keyspace other than `default`.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct KeyspaceName(String);

impl KeyspaceName {
    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for KeyspaceName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        drover_catalog::keyspace::check_name(&text).map(|()| Self(text))
    }
}

impl SettingValue for KeyspaceName {
    const KIND: Kind = Kind::Text("name");

    fn from_text(text: &str) -> Result<Self, String> {
        text.to_owned().try_into()
    }
}

impl Config {
    /// The keyspace that the etcd port serves.
    pub fn etcd_keyspace(&self) -> &str {
        self.etcd.keyspace.as_ref().map_or("etcd", KeyspaceName::as_str)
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
