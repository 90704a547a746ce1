//! The list of the optional ports. Validation, the check of exposure, `start.toml`, connection limits and `drover dev`
//! all read it, and a node opens no other port, so none of them can miss one.

use std::net::SocketAddr;

use drover_types::protocols::Protocol;

use super::value::{Address, Kind, SettingValue};
use crate::Config;

macro_rules! port {
    ($port:ident: $clients:literal, $usual:literal, $schemes:expr, serves $($section:ident: $protocol:ident),+) => {
        PortSpec {
            name: stringify!($port),
            setting: concat!(stringify!($port), ".listen"),
            clients: $clients,
            usual_port: $usual,
            schemes: $schemes,
            listen: |config| config.$port.listen,
            listen_mut: |config| &mut config.$port.listen,
            advertise: |config| config.$port.advertise.as_ref(),
            advertise_mut: |config| &mut config.$port.advertise,
            serves: &[$(KeyspaceSpec {
                protocol: &drover_types::protocols::$protocol,
                setting: concat!(stringify!($section), ".keyspace"),
                given: |config| config.$section.keyspace.as_ref(),
                given_mut: |config| &mut config.$section.keyspace,
            }),+],
        }
    };
}

/// Every port besides Drover's own two.
pub const PORTS: &[PortSpec] = &[
    port!(etcd: "etcd", "2379", ["http", "https"], serves etcd: ETCD),
    port!(redis: "Redis", "6379", ["redis", "rediss"], serves redis: REDIS),
    port!(aws: "DynamoDB and SQS", "8000", ["http", "https"], serves dynamodb: DYNAMODB, sqs: SQS),
    port!(s3: "S3", "9000", ["http", "https"], serves s3: S3),
];

/// An optional port.
#[derive(Debug)]
pub struct PortSpec {
    /// Its section of the settings, its flag in `drover dev`, and its label in metrics.
    pub name: &'static str,
    /// The setting that turns it on.
    pub setting: &'static str,
    /// Completes "… clients" in messages.
    pub clients: &'static str,
    /// The port number that those clients expect.
    pub usual_port: &'static str,
    /// The schemes of their URLs, without and with TLS.
    pub schemes: [&'static str; 2],
    /// Reads `setting`.
    pub listen: fn(&Config) -> Option<SocketAddr>,
    /// Changes `setting`.
    pub listen_mut: fn(&mut Config) -> &mut Option<SocketAddr>,
    /// Reads its setting `advertise`.
    pub advertise: fn(&Config) -> Option<&Address>,
    /// Changes that setting.
    pub advertise_mut: fn(&mut Config) -> &mut Option<Address>,
    /// Its protocols.
    pub serves: &'static [KeyspaceSpec],
}

/// A protocol of a port, and the setting that names its keyspace.
#[derive(Debug)]
pub struct KeyspaceSpec {
    /// The protocol's rules.
    pub protocol: &'static Protocol,
    /// The setting.
    pub setting: &'static str,
    /// Reads `setting`.
    pub given: fn(&Config) -> Option<&KeyspaceName>,
    /// Changes `setting`.
    pub given_mut: fn(&mut Config) -> &mut Option<KeyspaceName>,
}

impl KeyspaceSpec {
    /// The keyspace of the protocol's first database.
    pub fn name<'a>(&self, config: &'a Config) -> &'a str {
        (self.given)(config).map_or(self.protocol.name, KeyspaceName::as_str)
    }

    /// The keyspaces of all its databases.
    pub(super) fn names(&self, config: &Config) -> Vec<String> {
        let first = self.name(config);
        [first.to_owned()].into_iter().chain((1..self.protocol.databases).map(|n| format!("{first}-{n}"))).collect()
    }
}

impl Config {
    /// The optional ports that are on, with their listen addresses.
    pub fn ports(&self) -> impl Iterator<Item = (&'static PortSpec, SocketAddr)> {
        PORTS.iter().filter_map(|port| Some((port, (port.listen)(self)?)))
    }

    /// The address at which clients reach a port that listens on `listen`, and has `given` as its setting `advertise`.
    pub fn advertised(&self, listen: SocketAddr, given: Option<&Address>) -> Address {
        given.cloned().unwrap_or_else(|| match listen.ip().is_unspecified() {
            true => self.advertised_grpc().with_port(listen.port()),
            false => listen.into(),
        })
    }

    /// Every address that the node listens on, with its setting.
    pub fn listeners(&self) -> Vec<(&'static str, SocketAddr)> {
        let own = [("node.grpc_listen", self.node.grpc_listen), ("node.admin_listen", self.node.admin_listen)];
        own.into_iter().chain(self.ports().map(|(port, listen)| (port.setting, listen))).collect()
    }
}

/// The name of a keyspace other than `default`.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct KeyspaceName(String);

impl KeyspaceName {
    /// The name.
    pub fn as_str(&self) -> &str {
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

/// The name by which Redis clients ask a sentinel for their server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MasterName(String);

impl MasterName {
    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl SettingValue for MasterName {
    const KIND: Kind = Kind::Text("name");

    fn from_text(text: &str) -> Result<Self, String> {
        match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            true => Ok(Self(text.to_owned())),
            false => Err(format!("{text:?} is not a master's name: write printable ASCII without spaces")),
        }
    }
}

/// The value of `redis.version`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisVersion(String);

impl RedisVersion {
    /// The version as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl SettingValue for RedisVersion {
    const KIND: Kind = Kind::Text("version");

    fn from_text(text: &str) -> Result<Self, String> {
        match text.split('.').map(str::parse::<u8>).collect::<Vec<_>>()[..] {
            [Ok(major), Ok(minor), Ok(patch)] => Ok(Self(format!("{major}.{minor}.{patch}"))),
            _ => Err(format!("{text:?} is not a version of Redis: write three numbers, such as 7.4.0")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_port_and_keyspace_in_the_settings_is_listed() {
        let settings = |end| crate::all().map(|setting| setting.path).filter(move |path| path.ends_with(end));
        assert!(settings(".listen").eq(PORTS.iter().map(|port| port.setting)));
        assert!(settings(".keyspace").eq(PORTS.iter().flat_map(|port| port.serves).map(|served| served.setting)));
    }
}
