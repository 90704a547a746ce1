//! The configuration of `drover server`, which has short flags and may leave the ids to the data directory.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::file::read_file;
use super::read::Reader;
use super::value::SettingValue;
use super::{Address, ConfigError, Remembered, Sources, rules};
use crate::Config;

/// The settings that a node takes from its data directory if neither is given.
pub(super) const IDS: [&str; 2] = ["node.id", "cluster.id"];
const BOOTSTRAP: [&str; 3] = ["bootstrap.nodes", "bootstrap.groups", "bootstrap.routes"];

const LISTEN: &str = "node.grpc_listen";
const ADVERTISE: &str = "node.grpc_advertise";
const ADMIN_LISTEN: &str = "node.admin_listen";
const ADMIN_ADVERTISE: &str = "node.admin_advertise";

/// A second flag for a common setting.
#[derive(Debug, PartialEq, Eq)]
pub struct ShortFlag {
    /// The flag, without the dashes.
    pub name: &'static str,
    /// The setting, as `section.field`.
    pub path: &'static str,
    /// The placeholder for the value in the help.
    pub value_name: &'static str,
    /// The help text.
    pub help: &'static str,
}

/// All short flags.
pub static SHORT_FLAGS: &[ShortFlag] = &[
    ShortFlag { name: "data", path: "node.data_dir", value_name: "DIR", help: "Data directory; created if missing" },
    ShortFlag {
        name: "listen",
        path: LISTEN,
        value_name: "IP:PORT",
        help: "Listen address for clients and peers; HTTP uses the next port \
               [default: that of the last start, or 127.0.0.1:7400]",
    },
    ShortFlag {
        name: "advertise",
        path: ADVERTISE,
        value_name: "HOST:PORT",
        help: "Address that clients and peers connect to, if it differs from --listen",
    },
    ShortFlag {
        name: "join",
        path: "cluster.join",
        value_name: "HOST:PORT,...",
        help: "Nodes of the cluster to join, or of the one that `drover init` will found",
    },
    ShortFlag { name: "zone", path: "node.zone", value_name: "NAME", help: "Failure domain, such as a rack" },
    ShortFlag {
        name: "memory",
        path: "node.memory",
        value_name: "SIZE",
        help: "Memory to size the caches for, such as 16GiB or 90% [default: the container's limit]",
    },
];

/// How a node starts.
#[derive(Debug)]
pub enum Startup {
    /// The configuration sets `node.id` and `cluster.id`.
    WithIds(Config),
    /// The ids come from the data directory.
    WithoutIds(WithoutIds),
}

/// A valid configuration that lacks only the ids. The first start of a node completes it.
#[derive(Debug)]
pub struct WithoutIds {
    /// The ids are placeholders.
    pub config: Config,
    /// Whether any listen or advertised address is given.
    pub has_addresses: bool,
    /// The settings of the last start, if this one amends it.
    pub amends: Option<Remembered>,
}

impl Startup {
    /// Like [`Config::load`]. The `short` flags override all `sources`. A start without a file, addresses and ids also
    /// takes the settings that `last_start` finds in the data directory.
    ///
    /// # Errors
    /// If the file cannot be read or any setting is invalid.
    pub fn load(
        sources: &Sources,
        short: &[(&ShortFlag, String)],
        last_start: impl FnOnce(&Path) -> Remembered,
    ) -> Result<Self, ConfigError> {
        let text = read_file(sources)?;
        Self::from_text(sources.file.as_deref().zip(text.as_deref()), sources, short, last_start)
    }

    /// The configuration, whose ids may be placeholders.
    pub fn config(&self) -> &Config {
        match self {
            Self::WithIds(config) | Self::WithoutIds(WithoutIds { config, .. }) => config,
        }
    }

    fn from_text(
        file: Option<(&Path, &str)>,
        sources: &Sources,
        short: &[(&ShortFlag, String)],
        last_start: impl FnOnce(&Path) -> Remembered,
    ) -> Result<Self, ConfigError> {
        let mut reader = Reader::open(file, sources);
        for (flag, text) in short {
            reader.set_flag(flag.path, flag.name.to_owned(), text);
        }
        let has_ids = IDS.iter().chain(&BOOTSTRAP).any(|path| reader.is_given(path));
        let has_addresses = [LISTEN, ADVERTISE, ADMIN_LISTEN, ADMIN_ADVERTISE].iter().any(|path| reader.is_given(path));
        if !has_ids {
            reader.allow_missing(&IDS);
        }
        let is_complete = file.is_some() || has_ids || has_addresses;
        let root = reader.text("node.data_dir").and_then(|text| PathBuf::from_text(&text).ok());
        let amends = root.filter(|_| !is_complete).map(|root| last_start(&root));
        if let Some(last) = &amends {
            reader.restore(last);
        }
        reader.close();
        let mut config = Config::read(&mut reader);
        if !reader.is_parsed() {
            return Err(ConfigError::Wrong(reader.into_problems()));
        }
        let is_short = |path| short.iter().any(|(flag, _)| flag.path == path);
        if is_short(LISTEN) {
            default_admin_listen(&mut config, &mut reader);
        }
        if is_short(ADVERTISE) {
            default_admin_advertise(&mut config, &mut reader);
        }
        match has_ids {
            true => config.bootstrap.check(config.node.id, !config.cluster.join.0.is_empty(), &mut reader),
            false => check_advertised(&mut config, &mut reader),
        }
        rules::check(&config, &mut reader);
        match reader.into_problems() {
            problems if !problems.is_empty() => Err(ConfigError::Wrong(problems)),
            _ if has_ids => Ok(Self::WithIds(config)),
            _ => Ok(Self::WithoutIds(WithoutIds { config, has_addresses, amends })),
        }
    }
}

fn default_admin_listen(config: &mut Config, reader: &mut Reader<'_>) {
    let grpc = config.node.grpc_listen;
    if !reader.is_given(ADMIN_LISTEN)
        && let Some(port) = next_port(LISTEN, grpc.port(), reader)
    {
        config.node.admin_listen = SocketAddr::new(grpc.ip(), port);
    }
}

fn default_admin_advertise(config: &mut Config, reader: &mut Reader<'_>) {
    let node = &mut config.node;
    let (Some(grpc), None) = (&node.grpc_advertise, &node.admin_advertise) else { return };
    let port = match reader.is_given(ADMIN_LISTEN) {
        true => Some(node.admin_listen.port()),
        false => next_port(ADVERTISE, grpc.port(), reader),
    };
    node.admin_advertise = port.map(|port| grpc.with_port(port));
}

fn next_port(path: &'static str, port: u16, reader: &mut Reader<'_>) -> Option<u16> {
    let next = port.checked_add(1);
    if next.is_none() {
        reader.refuse(path, format!("HTTP uses the port after {port}; use a lower port"));
    }
    next
}

/// Ensures that the node has addresses to register, which must differ from those of all other nodes.
fn check_advertised(config: &mut Config, reader: &mut Reader<'_>) {
    let grpc = config.advertised_grpc();
    let node = &mut config.node;
    for (path, listen) in [(LISTEN, node.grpc_listen), (ADMIN_LISTEN, node.admin_listen)] {
        if listen.port() == 0 {
            reader.refuse(path, "other nodes cannot connect to port 0; choose a port");
        }
    }
    if node.grpc_listen.ip().is_unspecified() && node.grpc_advertise.is_none() {
        let message = format!("{grpc} is a wildcard address: set --advertise to an address that other hosts can reach");
        reader.refuse_constraint(LISTEN, &[ADVERTISE], message);
    }
    let admin = node.admin_listen;
    let is_ambiguous = admin.ip().is_unspecified() || (Address::from(admin).is_loopback() && !grpc.is_loopback());
    if node.admin_advertise.is_none() && is_ambiguous {
        node.admin_advertise = Some(grpc.with_port(admin.port()));
    }
    if node.admin_advertise.as_ref() == Some(&grpc) {
        reader.refuse(ADMIN_ADVERTISE, format!("{grpc} is also the advertised gRPC address; use another port"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render;

    fn load(file: &str, flags: &str) -> Result<Startup, ConfigError> {
        load_after(Some(file), flags, &[], &Remembered::default())
    }

    fn load_after(
        file: Option<&str>,
        flags: &str,
        long: &[(&'static str, &str)],
        last: &Remembered,
    ) -> Result<Startup, ConfigError> {
        let short = flags.split_whitespace().chain(["data=d"]).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap();
            (SHORT_FLAGS.iter().find(|flag| flag.name == name).unwrap(), value.to_owned())
        });
        let flags = long.iter().map(|&(path, text)| (path, text.to_owned())).collect();
        let file = file.map(|text| (Path::new("node.toml"), text));
        let sources = Sources { flags, ..Sources::default() };
        Startup::from_text(file, &sources, &short.collect::<Vec<_>>(), |_| last.clone())
    }

    const FIRST_FILE: &str = "storage = { gc_retention_ms = '7d', write_buffer_bytes = 0x1000_0000 }\n\
                              raft.preset = 'zone'\nadmin.allow_remote = true\nlog.audit_file = 'audit.log'";

    #[test]
    fn data_alone_repeats_the_last_start_again_and_again() {
        let mut expected = load(FIRST_FILE, "memory=16GiB").unwrap().config().clone();
        expected.log.audit_file = Some(std::env::current_dir().unwrap().join("audit.log"));
        let mut last = expected.remembered().clone();
        for _ in 0..2 {
            let next = load_after(None, "", &[], &last).unwrap();
            assert_eq!(next.config(), &expected);
            last = next.config().remembered().clone();
        }
    }

    #[test]
    fn a_flag_amends_the_last_start_and_a_file_or_an_address_replaces_it() {
        let last = load(FIRST_FILE, "memory=16GiB").unwrap().config().remembered().clone();
        let none: &[(&str, &str)] = &[];
        for (file, flags, long, retention_s, election_ms) in [
            (None, "zone=a", &[("redis.listen", "127.0.0.1:5")][..], 7 * 86_400, 250),
            (None, "", &[("storage.gc_retention_ms", "1h")][..], 3_600, 250),
            (None, "", &[("storage.gc_retention_ms", "10m")][..], 600, 250),
            (None, "", &[("raft.preset", "regions")][..], 7 * 86_400, 1_500),
            (None, "listen=127.0.0.1:5", none, 600, 600),
            (Some(""), "", none, 600, 600),
        ] {
            let startup = load_after(file, flags, long, &last).unwrap();
            let Config { storage, raft, .. } = startup.config();
            assert_eq!((storage.gc_retention.as_secs(), raft.election_max.as_millis()), (retention_s, election_ms));
        }
    }

    #[test]
    fn remembered_settings_are_validated_with_the_given_ones() {
        let last = toml::from_str("'storage.gc_retention_ms' = '20s'\n'later.setting' = '1'").unwrap();
        let error = load_after(None, "", &[("limits.default_deadline_ms", "1m")], &last).unwrap_err().to_string();
        assert!(error.contains("last start: storage.gc_retention_ms: 20s is below"), "{error}");
        assert!(error.contains("last start: later.setting: this release has no such setting"), "{error}");
    }

    #[test]
    fn an_empty_address_is_refused_with_the_way_to_turn_a_port_off() {
        let error = load_after(None, "", &[("redis.listen", "")], &Remembered::default()).unwrap_err().to_string();
        assert!(error.contains("to turn the port off, omit it and pass --listen"), "{error}");
    }

    #[test]
    fn only_the_short_flags_move_the_admin_port() {
        let table = [
            ("", "", "127.0.0.1:7401", "127.0.0.1:7401"),
            ("", "listen=[::1]:80", "[::1]:81", "[::1]:81"),
            ("", "listen=0.0.0.0:80 advertise=a:90", "0.0.0.0:81", "a:91"),
            ("node.admin_listen = '0.0.0.0:5'", "listen=0.0.0.0:80 advertise=a:90", "0.0.0.0:5", "a:5"),
            ("node.admin_advertise = 'b:5'", "advertise=a:90", "127.0.0.1:7401", "b:5"),
            ("node.grpc_listen = '127.0.0.1:80'", "", "127.0.0.1:7401", "127.0.0.1:7401"),
            ("node.grpc_listen = '10.0.0.1:80'", "", "127.0.0.1:7401", "10.0.0.1:7401"),
            ("node.grpc_advertise = 'a:80'", "listen=0.0.0.0:80", "0.0.0.0:81", "a:81"),
        ];
        for (file, flags, listen, advertised) in table {
            let Startup::WithoutIds(WithoutIds { config, has_addresses, .. }) = load(file, flags).unwrap() else {
                panic!("no ids are given")
            };
            assert_eq!(config.node.admin_listen.to_string(), listen, "{file} {flags}");
            assert_eq!(config.advertised_admin().as_str(), advertised, "{file} {flags}");
            assert_eq!(has_addresses, (file, flags) != ("", ""));
        }
    }

    #[test]
    fn the_etcd_port_advertises_a_reachable_address_and_any_port_can_expose_the_node() {
        for (file, advertised, is_exposed) in [
            ("", None, false),
            ("etcd.listen = '127.0.0.1:5'", Some("127.0.0.1:5"), false),
            ("redis.listen = '127.0.0.1:5'", None, false),
            ("redis.listen = '0.0.0.0:5'", None, true),
            ("aws.listen = '0.0.0.0:5'", None, true),
            ("s3.listen = '0.0.0.0:5'", None, true),
            ("etcd.listen = '0.0.0.0:5'", Some("a:5"), true),
            ("etcd = { listen = '[::]:5', advertise = 'b:6' }", Some("b:6"), true),
        ] {
            let startup = load(file, "advertise=a:90").unwrap();
            assert_eq!(startup.config().advertised_etcd().as_ref().map(Address::as_str), advertised);
            assert_eq!(startup.config().is_exposed(), is_exposed, "{file}");
        }
    }

    #[test]
    fn a_configuration_with_ids_loads_unchanged() {
        let text = render::example();
        let sources = Sources::default();
        let file = Some((Path::new("node.toml"), text.as_str()));
        let Startup::WithIds(config) = Startup::from_text(file, &sources, &[], |_| panic!("it is complete")).unwrap()
        else {
            panic!("it has ids")
        };
        assert_eq!(Ok(config), Config::from_text(file, &sources));
    }

    #[test]
    fn bad_flags_and_incomplete_ids_are_refused() {
        let long_zone = format!("zone={}", "z".repeat(64));
        let table = [
            ("", "listen=0.0.0.0:80", "flag --listen: node.grpc_listen: 0.0.0.0:80 is a wildcard address"),
            ("", "listen=127.0.0.1:0", "port 0"),
            ("", "listen=127.0.0.1:65535", "use a lower port"),
            ("", "listen=0.0.0.0:80 advertise=a", "flag --advertise"),
            ("", "join=a:1,", "flag --join"),
            ("", "zone=a,b", "is not a zone"),
            ("", "memory=16", "flag --memory: node.memory: \"16\" is neither a size of at least 256MiB"),
            ("", "memory=0%", "nor 1% to 100%"),
            ("", "memory=101%", "nor 1% to 100%"),
            ("", &long_zone, "is not a zone"),
            ("node.admin_advertise = 'a:1'", "advertise=a:1", "also the advertised gRPC address"),
            ("etcd.listen = '0.0.0.0:7401'", "", "is taken by node.admin_listen"),
            ("etcd.listen = '127.0.0.1:0'", "", "port 0"),
            ("etcd.keyspace = 'default'", "", "always exists"),
            ("etcd.version = '3.6'", "", "not a release of etcd 3"),
            ("etcd.version = '3.6.0-rc.1'", "", "not a release of etcd 3"),
            ("etcd.version = '2.3.8'", "", "not a release of etcd 3"),
            ("etcd.timestamp_step = 500", "", "not a power of two"),
            ("redis.listen = '127.0.0.1:0'", "", "port 0"),
            ("etcd.listen = '[::]:5'\nredis.listen = '127.0.0.1:5'", "", "is taken by etcd.listen"),
            ("etcd = { listen = '[::1]:5', keyspace = 'redis-3' }\nredis.listen = '[::1]:6'", "", "by etcd.keyspace"),
            ("aws.listen = '127.0.0.1:7400'", "", "is taken by node.grpc_listen"),
            ("aws.listen = '[::1]:5'\ndynamodb.keyspace = 'sqs'", "", "is taken by dynamodb.keyspace"),
            ("node.id = 1", "join=a:1", "not given: cluster.id"),
            ("cluster.id = '00000000000000000000000000000001'", "join=a:1", "not given: node.id"),
        ];
        for (file, flags, expect) in table {
            let error = load(file, flags).unwrap_err();
            assert!(error.problems().len() == 1 && error.to_string().contains(expect), "{expect}: {error}");
        }
        let error = load("bootstrap.groups = [{id = 1, replicas = [1]}]", "").unwrap_err();
        assert!(error.to_string().contains("not given: node.id"), "{error}");
    }
}
