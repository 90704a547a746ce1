//! The `start.toml` file: how the node came to its cluster, and what its last start was given.
//!
//! Addresses, TLS and keyspaces have fields, which [`StartRecord::fill_in`] restores. Every other setting has its path
//! as a quoted key, and returns as [`Remembered`] describes. Releases before 0.8 ignore those keys.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use drover_config::{
    Address, Addresses, Config, HostNames, Memory, Remembered, TlsStage, TlsVersion, WithoutIds, Zone,
};
use serde::{Deserialize, Serialize};

use super::DataDirError;
use crate::durable;
use crate::ports::RecordedPorts;

pub(super) const FILE: &str = "start.toml";

/// How a node came to its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The node has not founded a cluster.
    Joiner,
    /// The node founded the cluster, and `drover init` or a second node shows that this was intended.
    Founder,
    /// The node founded the cluster because its directory was empty.
    Unconfirmed,
    /// A node of another cluster called an unconfirmed founder, which has probably lost its real directory.
    Disputed,
}

/// How much of the node's configuration a start states, and so how much it takes from the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stated {
    /// Only changes, such as `--data` alone. The node keeps its addresses, its ports and `tls.insecure`.
    Changes,
    /// A file without the node's addresses. The node keeps those, but a port that the file omits closes.
    File,
    /// The node's addresses.
    Addresses,
}

impl Stated {
    /// Classifies a start.
    pub fn by(given: &WithoutIds) -> Self {
        match (&given.amends, given.has_addresses) {
            (Some(_), _) => Self::Changes,
            (None, false) => Self::File,
            (None, true) => Self::Addresses,
        }
    }
}

/// What a restart needs besides the path of the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRecord {
    pub role: Role,
    grpc_listen: SocketAddr,
    grpc_advertise: Option<Address>,
    admin_listen: SocketAddr,
    admin_advertise: Option<Address>,
    zone: Option<Zone>,
    memory: Option<Memory>,
    #[serde(flatten)]
    ports: RecordedPorts,
    etcd_timestamp_step: Option<u64>,
    s3_domains: Option<HostNames>,
    certs_dir: Option<PathBuf>,
    tls_stage: Option<TlsStage>,
    tls_public_cert: Option<PathBuf>,
    tls_public_cert_key: Option<PathBuf>,
    tls_min_version: Option<TlsVersion>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    insecure: bool,
    /// The `--expect-cluster` of a node that waited for its cluster.
    pub expected_cluster: Option<String>,
    #[serde(flatten)]
    pub settings: Remembered,
    /// Last and required, so that a truncated record is refused.
    pub join: Vec<Address>,
}

impl StartRecord {
    /// Records a start with `config`.
    pub fn of(role: Role, config: &Config) -> Self {
        let drover_config::Node { grpc_listen, grpc_advertise, admin_listen, admin_advertise, zone, .. } =
            config.node.clone();
        let join = config.cluster.join.0.clone();
        let listed = config.bootstrap.node(config.node.id);
        // The next start may have another working directory.
        let absolute = |path: &Option<PathBuf>| path.clone().map(|path| std::path::absolute(&path).unwrap_or(path));
        let tls_stage = config.tls.stage;
        let insecure = config.tls.insecure;
        Self {
            role,
            grpc_listen,
            grpc_advertise: grpc_advertise.or_else(|| Some(listed?.grpc.clone())),
            admin_listen,
            admin_advertise: admin_advertise.or_else(|| Some(listed?.admin.clone())),
            zone,
            memory: config.node.memory,
            ports: RecordedPorts::of(config),
            etcd_timestamp_step: config.etcd.timestamp_step,
            s3_domains: s3_domains(config),
            certs_dir: absolute(&config.tls.certs_dir),
            tls_stage,
            tls_public_cert: absolute(&config.tls.public_cert),
            tls_public_cert_key: absolute(&config.tls.public_cert_key),
            tls_min_version: config.tls.min_version,
            insecure,
            expected_cluster: None,
            settings: config.remembered().clone(),
            join,
        }
    }

    /// Fills in what `config` omits. The addresses depend on each other, so they are restored only together.
    pub fn fill_in(self, config: &mut Config, stated: Stated) {
        if config.tls.certs_dir.is_none() {
            self.fill_in_tls_options(config);
        }
        let node = &mut config.node;
        if stated != Stated::Addresses {
            node.grpc_listen = self.grpc_listen;
            node.grpc_advertise = self.grpc_advertise;
            node.admin_listen = self.admin_listen;
            node.admin_advertise = self.admin_advertise;
            node.zone = node.zone.take().or(self.zone);
            node.memory = node.memory.or(self.memory);
        }
        // New addresses need `--insecure` again, and so does a file.
        let keeps_insecure =
            stated == Stated::Changes && config.ports().next().is_none() && !config.is_given("tls.insecure");
        let etcd = &mut config.etcd;
        etcd.timestamp_step = etcd.timestamp_step.or(self.etcd_timestamp_step);
        // Without its domain, a request to a virtual host would take the key's first folder for the bucket.
        config.s3.domains = s3_domains(config).or(self.s3_domains).unwrap_or_default();
        self.ports.restore(config, stated);
        // Only `--insecure` turns TLS off.
        let tls = &mut config.tls;
        if tls.certs_dir.is_none() && !tls.insecure {
            tls.certs_dir = self.certs_dir;
            tls.stage = tls.stage.or(self.tls_stage);
            tls.insecure = self.insecure && keeps_insecure;
        }
        if config.cluster.join.0.is_empty() {
            config.cluster.join = Addresses(self.join);
        }
    }

    /// Fills in the public certificate and the oldest version, unless `config` turns TLS off.
    pub fn fill_in_tls_options(&self, Config { tls, .. }: &mut Config) {
        if !tls.insecure {
            tls.public_cert = tls.public_cert.take().or_else(|| self.tls_public_cert.clone());
            tls.public_cert_key = tls.public_cert_key.take().or_else(|| self.tls_public_cert_key.clone());
            tls.min_version = tls.min_version.or(self.tls_min_version);
        }
    }

    /// A warning for each port and setting that the recorded start had, and that `config` lacks.
    pub fn omitted(&self, config: &Config) -> Vec<String> {
        let mut before = config.clone();
        self.clone().fill_in(&mut before, Stated::Changes);
        let ports = before.ports().filter(|(port, _)| (port.listen)(config).is_none());
        let ports = ports.map(|(port, address)| format!("{} {address}", port.setting));
        let zone = self.zone.iter().filter(|_| config.node.zone.is_none());
        let zone = zone.map(|zone| format!("node.zone {}", zone.as_str()));
        let has = |path| config.remembered().contains(path) || (path == "node.memory" && config.node.memory.is_some());
        let others = self.settings.iter().filter(|&(path, _)| !has(path)).map(|(path, text)| format!("{path} {text}"));
        ports.chain(zone).chain(others).map(|what| format!("the last start had {what}, and this one has not")).collect()
    }

    /// Saves the `record` of a start in the locked directory `root`, and returns the previous one. A start that has none,
    /// such as one with configured ids, records `config`. It needs nothing from the file, so it also replaces a damaged one.
    pub fn replace(root: &Path, record: Option<&Self>, config: &Config) -> Result<Option<Self>, DataDirError> {
        let last = Self::load(root).unwrap_or(None);
        let role = last.as_ref().map_or(Role::Joiner, |last| last.role);
        let record = record.cloned().unwrap_or_else(|| Self::of(role, config));
        if last.as_ref() != Some(&record) {
            record.save(root)?;
        }
        Ok(last)
    }

    /// Reads the record of the directory `root`.
    pub fn load(root: &Path) -> Result<Option<Self>, DataDirError> {
        let path = root.join(FILE);
        let record = fs::read_to_string(&path).and_then(|text| toml::from_str(&text).map_err(io::Error::other));
        durable::if_exists(record).map_err(|source| DataDirError::Io { doing: "read", path, source })
    }

    /// Durably replaces the record of the locked directory `root`.
    pub fn save(&self, root: &Path) -> Result<(), DataDirError> {
        let path = root.join(FILE);
        let text = toml::to_string(self).map_err(io::Error::other);
        let written = text.and_then(|text| durable::write(&path, text.as_bytes()));
        written.map_err(|source| DataDirError::Io { doing: "write", path, source })
    }
}

fn s3_domains(config: &Config) -> Option<HostNames> {
    config.s3.domains.iter().next().map(|_| config.s3.domains.clone())
}

#[cfg(test)]
mod tests {
    use drover_config::{Kind, Setting, Sources, Startup};

    use super::*;

    const GOLDEN: &str = r#"role = "unconfirmed"
grpc_listen = "0.0.0.0:1"
grpc_advertise = "a:1"
admin_listen = "0.0.0.0:2"
admin_advertise = "a:2"
zone = "z"
memory = "90%"
s3_domains = ["s3.a", "b"]
certs_dir = "/c"
tls_stage = "dial"
"log.audit_file" = "/a"
"storage.gc_retention_ms" = "7d"
join = ["a:1", "b:1"]
"#;

    fn config(flags: &[(&'static str, &str)]) -> Config {
        let flags =
            flags.iter().chain(&[("node.data_dir", "d")]).map(|&(path, text)| (path, text.to_owned())).collect();
        Startup::load(&Sources { flags, ..Sources::default() }, &[], |_| Default::default()).unwrap().config().clone()
    }

    /// A value other than the default, for a setting that needs no other.
    fn other_value(setting: &Setting) -> Option<String> {
        let text = match (setting.path, setting.kind, &setting.range) {
            ("node.id" | "node.data_dir" | "cluster.id", ..) | (_, Kind::List, _) => return None,
            ("tls.insecure", ..) => return None,
            ("node.memory", ..) => "1GiB",
            ("etcd.timestamp_step", ..) => "16",
            ("etcd.version" | "redis.version", ..) => "3.6.1",
            (_, Kind::Choice(words), _) => words.iter().find(|word| setting.default != Some(**word))?,
            (_, Kind::Text(what), _) if what.contains("port") || what.contains("addresses") => {
                let index = drover_config::all().position(|other| other.path == setting.path)?;
                return Some(format!("127.0.0.1:{}", index + 1));
            }
            (_, Kind::Text("path"), _) => return Some(format!("/{}", setting.flag())),
            (_, Kind::Text(_), _) => return Some(setting.flag()),
            // Numbers constrain each other, so these keep their values. They still count as given.
            (_, _, range) => return setting.default.map(str::to_owned).or(Some(range.clone()?.end().to_string())),
        };
        Some(text.to_owned())
    }

    #[test]
    fn every_setting_returns_with_data_alone() {
        let given = Vec::from_iter(drover_config::all().filter_map(|one| Some((one.path, other_value(one)?))));
        let first = config(&Vec::from_iter(given.iter().map(|(path, text)| (*path, text.as_str()))));
        let saved = toml::to_string(&StartRecord::of(Role::Founder, &first)).unwrap();
        let saved: StartRecord = toml::from_str(&saved).unwrap();
        let sources = Sources { flags: vec![("node.data_dir", "d".to_owned())], ..Sources::default() };
        let mut next = Startup::load(&sources, &[], |_| saved.settings.clone()).unwrap().config().clone();
        saved.clone().fill_in(&mut next, Stated::Changes);
        assert_eq!(next, first);
        assert_eq!(next.remembered(), first.remembered());
        assert_eq!(saved.omitted(&next), [""; 0]);
        let omitted = saved.omitted(&config(&[])).join("\n");
        assert!(["log.audit_file /", "redis.listen 127", "node.zone"].iter().all(|part| omitted.contains(part)));
    }

    #[test]
    fn the_tls_settings_are_restored_only_with_the_certificate_directory() {
        let dir = ("tls.certs_dir", "/c");
        let first = config(&[
            dir,
            ("tls.public_cert", "/p.crt"),
            ("tls.public_cert_key", "/p.key"),
            ("tls.min_version", "1.3"),
        ]);
        let saved = toml::to_string(&StartRecord::of(Role::Founder, &first)).unwrap();
        for (mut next, expected) in [(config(&[]), first), (config(&[dir]), config(&[dir]))] {
            toml::from_str::<StartRecord>(&saved).unwrap().fill_in(&mut next, Stated::Changes);
            assert_eq!(next.tls, expected.tls);
        }
    }

    #[test]
    fn a_port_is_restored_with_the_addresses_and_its_keyspaces_always() {
        for port in drover_config::PORTS {
            let mut flags = vec![(port.setting, "0.0.0.0:1"), ("tls.insecure", "true")];
            flags.extend(port.serves.iter().zip(["a", "b"]).map(|(served, name)| (served.setting, name)));
            let first = config(&flags);
            let saved = toml::to_string(&StartRecord::of(Role::Founder, &first)).unwrap();
            let other = drover_config::PORTS.iter().find(|other| other.name != port.name).unwrap();
            // A new address needs `tls.insecure` again.
            for (mut next, stated, number, insecure) in [
                (config(&[]), Stated::Changes, Some(1), true),
                (config(&[("tls.insecure", "false")]), Stated::Changes, Some(1), false),
                (config(&[(other.setting, "0.0.0.0:2")]), Stated::Changes, Some(1), false),
                (config(&[(port.setting, "0.0.0.0:2")]), Stated::Changes, Some(2), false),
                (config(&[]), Stated::Addresses, None, false),
                (config(&[]), Stated::File, None, false),
                (config(&[(port.setting, "0.0.0.0:1")]), Stated::File, Some(1), false),
            ] {
                toml::from_str::<StartRecord>(&saved).unwrap().fill_in(&mut next, stated);
                assert_eq!(((port.listen)(&next).map(|listen| listen.port()), next.tls.insecure), (number, insecure));
                assert!(port.serves.iter().all(|served| served.name(&next) == served.name(&first)), "{}", port.name);
            }
        }
    }

    #[test]
    fn a_file_without_addresses_keeps_those_and_the_certificates() {
        let first = config(&[("node.grpc_listen", "127.0.0.1:9"), ("tls.certs_dir", "/c"), ("redis.listen", "[::]:1")]);
        let mut next = config(&[]);
        StartRecord::of(Role::Founder, &first).fill_in(&mut next, Stated::File);
        assert_eq!(next.node.grpc_listen, first.node.grpc_listen);
        assert_eq!(next.tls, first.tls);
        assert_eq!(next.redis.listen, None);
    }

    #[test]
    fn the_domains_of_s3_stay_until_others_are_given() {
        let first = config(&[("s3.listen", "[::1]:1"), ("s3.domains", "old")]);
        for (mut next, stated, domain) in [
            (config(&[]), Stated::Changes, "old"),
            (config(&[("s3.listen", "[::1]:2")]), Stated::Addresses, "old"),
            (config(&[("s3.domains", "new")]), Stated::Changes, "new"),
        ] {
            StartRecord::of(Role::Founder, &first).fill_in(&mut next, stated);
            assert_eq!(Vec::from_iter(next.s3.domains.iter()), [domain]);
        }
    }

    #[test]
    fn golden_text_round_trips_and_a_truncated_record_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        let path = temp.path().join(FILE);
        assert_eq!(StartRecord::load(root).unwrap(), None);
        fs::write(&path, GOLDEN).unwrap();
        StartRecord::load(root).unwrap().unwrap().save(root).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), GOLDEN);
        for cut in 0..GOLDEN.trim_end().len() {
            fs::write(&path, &GOLDEN[..cut]).unwrap();
            assert!(StartRecord::load(root).is_err(), "{cut}");
        }
    }
}
