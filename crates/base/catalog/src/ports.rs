//! The protocol ports that a node advertises.
//!
//! Each is a capability of the form `port:PROTOCOL:KEYSPACE:URL`, which only a heartbeat carries. A registration or a
//! heartbeat replaces all capabilities, so a port disappears when its node starts without it.

use crate::Presence;

pub(crate) const MAX_PORT_BYTES: usize = 512;

/// Where a node serves one protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdvertisedPort<'a> {
    /// The protocol's name, such as `redis`.
    pub protocol: &'a str,
    /// The keyspace of its first database.
    pub keyspace: &'a str,
    /// The scheme of its clients' URLs, which tells whether they use TLS.
    pub scheme: &'a str,
    /// `host:port`.
    pub address: &'a str,
}

impl<'a> AdvertisedPort<'a> {
    /// The capability that advertises a port.
    pub fn capability(protocol: &str, keyspace: &str, scheme: &str, address: &str) -> String {
        format!("port:{protocol}:{keyspace}:{scheme}://{address}")
    }

    pub(crate) fn parse(capability: &'a str) -> Option<Self> {
        let (protocol, rest) = capability.strip_prefix("port:")?.split_once(':')?;
        let (keyspace, url) = rest.split_once(':')?;
        url.split_once("://").map(|(scheme, address)| Self { protocol, keyspace, scheme, address })
    }
}

impl Presence {
    /// The node's ports, one for each protocol that it serves.
    pub fn ports(&self) -> impl Iterator<Item = AdvertisedPort<'_>> {
        self.capabilities.iter().filter_map(|capability| AdvertisedPort::parse(capability))
    }

    /// The capabilities other than ports.
    pub fn build_capabilities(&self) -> Vec<String> {
        self.capabilities.iter().filter(|capability| AdvertisedPort::parse(capability).is_none()).cloned().collect()
    }
}
