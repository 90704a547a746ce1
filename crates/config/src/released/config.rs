//! The released `Config`, which converts to the node's and back without loss.
//!
//! Programs may construct it, but must take `admin` from a loaded one, because they cannot name its type. That section
//! therefore keeps everything for which `Config` has no field.

use std::fmt;
use std::ops::{Deref, DerefMut};

use drover_catalog::job::{JobOptions, MigratorOptions};

use super::sections;
use crate::{Address, ConfigError, HostNames, KeyspaceName, Sources, TlsStage, node, table};

macro_rules! config {
    (
        frozen { $($frozen:ident: $Frozen:ident),+ }
        shared { $($shared:ident: $Shared:ident),+ }
        extensions { $($extension:ident: $Extension:ident),+ }
    ) => {
        #[derive(Debug, Clone, Eq)]
        pub struct Config {
            $( pub $frozen: sections::$Frozen, )+
            $( pub $shared: table::$Shared, )+
            pub admin: Admin,
        }

        /// The sections that a [`Config`] dereferences to, as in `config.redis.listen`.
        #[derive(Debug, Clone, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Extensions {
            $( pub $extension: table::$Extension, )+
        }

        impl From<node::Config> for Config {
            fn from(config: node::Config) -> Self {
                let loaded = Loaded(Box::new(config.clone()));
                let extensions = Extensions { $( $extension: config.$extension, )+ };
                let table::Admin { allow_remote, allow_remote_keys, hosts, .. } = config.admin;
                Self {
                    $( $frozen: sections::$Frozen::of(config.$frozen), )+
                    $( $shared: config.$shared, )+
                    admin: Admin { allow_remote, allow_remote_keys, hosts, extensions, loaded },
                }
            }
        }

        impl From<&Config> for node::Config {
            fn from(released: &Config) -> Self {
                let Admin { allow_remote, allow_remote_keys, hosts, extensions, loaded } = released.admin.clone();
                let mut config = *loaded.0;
                $( released.$frozen.copy_to(&mut config.$frozen); )+
                $( config.$shared = released.$shared.clone(); )+
                $( config.$extension = extensions.$extension; )+
                config.admin.allow_remote = allow_remote;
                config.admin.allow_remote_keys = allow_remote_keys;
                config.admin.hosts = hosts;
                config
            }
        }
    };
}

config! {
    frozen {
        node: Node, cluster: Cluster, tls: Tls, bootstrap: Bootstrap, raft: Raft, storage: Storage, limits: Limits,
        oracle: Oracle, disk: Disk, server: Server, log: Log
    }
    // No release exported the types of the other sections, so they can be the node's.
    shared { txn: Txn, watch: Watch, migration: Migration, statistics: Statistics }
    extensions { etcd: Etcd, redis: Redis, lua: Lua, aws: Aws, dynamodb: DynamoDb, sqs: Sqs, s3: S3, slow: Slow }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admin {
    pub allow_remote: bool,
    pub allow_remote_keys: bool,
    pub hosts: HostNames,
    extensions: Extensions,
    loaded: Loaded,
}

/// The source of the settings that came after release 0.5. Its other values may be outdated, so it is neither printed
/// nor compared.
#[derive(Clone, Eq)]
struct Loaded(Box<node::Config>);

impl fmt::Debug for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl PartialEq for Loaded {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl PartialEq for Config {
    fn eq(&self, other: &Self) -> bool {
        node::Config::from(self) == node::Config::from(other)
    }
}

impl Deref for Config {
    type Target = Extensions;

    fn deref(&self) -> &Extensions {
        &self.admin.extensions
    }
}

impl DerefMut for Config {
    fn deref_mut(&mut self) -> &mut Extensions {
        &mut self.admin.extensions
    }
}

macro_rules! forward {
    ($($method:ident -> $Output:ty;)+) => {$(
        pub fn $method(&self) -> $Output {
            node::Config::from(self).$method()
        }
    )+};
}

impl Config {
    pub fn load(sources: &Sources) -> Result<Self, ConfigError> {
        node::Config::load(sources).map(Self::from)
    }

    forward! {
        advertised_grpc -> Address;
        advertised_admin -> Address;
        advertised_etcd -> Option<Address>;
        console_url -> String;
        request_limits -> drover_kv::Limits;
        message_bytes -> usize;
        job_options -> JobOptions;
        migrator_options -> MigratorOptions;
        etcd_timestamp_step -> u64;
        tls_stage -> Option<TlsStage>;
        enforces_authentication -> bool;
        is_exposed -> bool;
    }

    pub fn etcd_keyspace(&self) -> &str {
        self.etcd.keyspace.as_ref().map_or("etcd", KeyspaceName::as_str)
    }

    pub fn redis_keyspaces(&self) -> [String; 16] {
        let first = self.redis.keyspace.as_ref().map_or("redis", KeyspaceName::as_str);
        std::array::from_fn(|index| if index == 0 { first.to_owned() } else { format!("{first}-{index}") })
    }

    pub fn dynamodb_keyspace(&self) -> &str {
        self.dynamodb.keyspace.as_ref().map_or("dynamodb", KeyspaceName::as_str)
    }

    pub fn sqs_keyspace(&self) -> &str {
        self.sqs.keyspace.as_ref().map_or("sqs", KeyspaceName::as_str)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn load(flags: &[(&'static str, &str)]) -> node::Config {
        let flags = flags.iter().map(|&(path, text)| (path, text.to_owned())).collect();
        let sources = Sources { flags, ..Sources::default() };
        node::Config::from_text(Some((Path::new("node.toml"), &crate::render::example())), &sources).unwrap()
    }

    #[test]
    fn a_released_programs_changes_reach_the_node() {
        let mut released = Config::from(load(&[]));
        released.redis.listen = "127.0.0.1:5".parse().ok();
        released.txn.max_reads = 7;
        released.admin.allow_remote = true;
        let released = Config { raft: sections::Raft { snapshot_entries: 500, ..released.raft.clone() }, ..released };
        let expected = load(&[
            ("redis.listen", "127.0.0.1:5"),
            ("txn.max_reads", "7"),
            ("admin.allow_remote", "true"),
            ("raft.snapshot_entries", "500"),
        ]);
        assert_eq!(node::Config::from(&released), expected);
        assert_eq!(released.bootstrap.assigned_routes(), expected.bootstrap.assigned_routes());
        assert_eq!(released, expected.into());
        assert_ne!(released, load(&[]).into());
    }
}
