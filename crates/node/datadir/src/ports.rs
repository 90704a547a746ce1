//! The optional ports in `start.toml`. The setting `redis.listen` is the field `redis_listen`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use drover_config::{Address, Config, KeyspaceName, KeyspaceSpec, PORTS, PortSpec};
use serde::{Deserialize, Serialize};

use crate::record::Stated;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "toml::Table")]
pub(crate) struct RecordedPorts {
    #[serde(flatten)]
    listens: BTreeMap<String, SocketAddr>,
    #[serde(flatten)]
    keyspaces: BTreeMap<String, KeyspaceName>,
    #[serde(flatten)]
    advertised: BTreeMap<String, Address>,
}

impl RecordedPorts {
    pub fn of(config: &Config) -> Self {
        let given = |served: &KeyspaceSpec| Some((field(served.setting), (served.given)(config)?.clone()));
        let advertised = |port: &PortSpec| Some((advertise_field(port), (port.advertise)(config)?.clone()));
        Self {
            advertised: PORTS.iter().filter_map(advertised).collect(),
            listens: config.ports().map(|(port, listen)| (field(port.setting), listen)).collect(),
            keyspaces: keyspaces().filter_map(given).collect(),
        }
    }

    /// Fills in what `config` omits. Only a start that states changes gets its ports back.
    pub fn restore(mut self, config: &mut Config, stated: Stated) {
        for port in PORTS.iter().filter(|_| stated == Stated::Changes) {
            if (port.listen)(config).is_none() {
                *(port.listen_mut)(config) = self.listens.remove(&field(port.setting));
                let address = (port.advertise_mut)(config);
                *address = address.take().or(self.advertised.remove(&advertise_field(port)));
            }
        }
        // A new address must not lead clients to another, empty keyspace.
        for served in keyspaces() {
            let name = (served.given_mut)(config);
            *name = name.take().or(self.keyspaces.remove(&field(served.setting)));
        }
    }
}

/// Ignores the fields of later releases.
impl TryFrom<toml::Table> for RecordedPorts {
    type Error = toml::de::Error;

    fn try_from(mut table: toml::Table) -> Result<Self, Self::Error> {
        let mut take = |setting: &str| table.remove_entry(&field(setting));
        let listens: toml::Table = PORTS.iter().filter_map(|port| take(port.setting)).collect();
        let keyspaces: toml::Table = keyspaces().filter_map(|served| take(served.setting)).collect();
        let advertised: toml::Table = PORTS.iter().filter_map(|port| take(&advertise_field(port))).collect();
        Ok(Self { advertised: advertised.try_into()?, listens: listens.try_into()?, keyspaces: keyspaces.try_into()? })
    }
}

fn keyspaces() -> impl Iterator<Item = &'static KeyspaceSpec> {
    PORTS.iter().flat_map(|port| port.serves)
}

fn advertise_field(port: &PortSpec) -> String {
    format!("{}_advertise", port.name)
}

fn field(setting: &str) -> String {
    setting.replace('.', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_fields_round_trip_and_a_bad_one_is_refused() {
        let golden = "aws_listen = \"0.0.0.0:1\"\nredis_listen = \"[::1]:2\"\nsqs_keyspace = \"jobs\"\n\
                      etcd_advertise = \"a:3\"\nredis_advertise = \"a:4\"\n";
        let ports: RecordedPorts = toml::from_str(&format!("{golden}later_listen = 7")).unwrap();
        assert_eq!(toml::to_string(&ports).unwrap(), golden);
        for bad in ["aws_listen = 'x'", "sqs_keyspace = 'default'"] {
            assert!(toml::from_str::<RecordedPorts>(bad).is_err(), "{bad}");
        }
    }
}
