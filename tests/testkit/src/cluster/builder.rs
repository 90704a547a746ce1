use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use drover_types::{ClusterId, GroupId, NodeId, escape};

use super::{Certs, Cluster, ClusterError, Node, TIMEOUT};
use crate::net::Proxies;
use crate::preload;

/// The boundaries of the initial routes. Route `n` ends before split key `n`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Split {
    /// Splits evenly by the first letter of lower-case keys.
    Letters,
    /// Splits at these keys, and assigns the routes to the data groups round-robin.
    At(Vec<Vec<u8>>),
}

/// Describes a cluster before it starts.
#[derive(Debug, Clone)]
pub struct ClusterBuilder {
    pub(super) nodes: u64,
    pub(super) data_groups: u64,
    split: Split,
    pub(super) settings: BTreeMap<String, toml::Value>,
    node_settings: BTreeMap<NodeId, BTreeMap<String, toml::Value>>,
    with_proxies: bool,
    with_preload: bool,
    with_tls: bool,
    /// If set, all nodes but these have an etcd port.
    pub(super) etcd_except: Option<Vec<NodeId>>,
    pub(super) with_redis: bool,
    pub(super) with_aws: bool,
    pub(super) with_s3: bool,
    pub(super) first_port: Option<u16>,
}

impl Default for ClusterBuilder {
    fn default() -> Self {
        Self {
            nodes: 3,
            data_groups: 3,
            split: Split::Letters,
            settings: BTreeMap::new(),
            node_settings: BTreeMap::new(),
            with_proxies: false,
            with_preload: false,
            with_tls: false,
            etcd_except: None,
            with_redis: false,
            with_aws: false,
            with_s3: false,
            first_port: None,
        }
    }
}

impl ClusterBuilder {
    /// Sets the number of nodes. Each holds a replica of every group.
    #[must_use]
    pub fn nodes(mut self, nodes: u64) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets the number of groups besides the default group.
    #[must_use]
    pub fn data_groups(mut self, data_groups: u64) -> Self {
        self.data_groups = data_groups;
        self
    }

    /// Sets the boundaries of the initial routes.
    #[must_use]
    pub fn split(mut self, split: Split) -> Self {
        self.split = split;
        self
    }

    /// Overrides a setting on every node. `path` is `section.name`, as in `docs/reference/drover.example.toml`.
    #[must_use]
    pub fn set(mut self, path: &str, value: impl Into<toml::Value>) -> Self {
        self.settings.insert(path.to_owned(), value.into());
        self
    }

    /// Like [`ClusterBuilder::set`], unless the setting is already overridden.
    #[must_use]
    pub fn set_default(mut self, path: &str, value: impl Into<toml::Value>) -> Self {
        self.settings.entry(path.to_owned()).or_insert(value.into());
        self
    }

    /// Overrides a setting on one node.
    #[must_use]
    pub fn set_on(mut self, node: NodeId, path: &str, value: impl Into<toml::Value>) -> Self {
        self.node_settings.entry(node).or_default().insert(path.to_owned(), value.into());
        self
    }

    /// Uses the free ports from `port` upwards instead of random ones.
    #[must_use]
    pub fn first_port(mut self, port: u16) -> Self {
        self.first_port = Some(port);
        self
    }

    /// Routes traffic between nodes through proxies, which [`Cluster::isolate`] requires.
    #[must_use]
    pub fn with_proxies(mut self) -> Self {
        self.with_proxies = true;
        self
    }

    /// Runs the initial nodes with the [`preload`] library, which [`Node::faults`] requires.
    #[must_use]
    pub fn with_preload(mut self) -> Self {
        self.with_preload = true;
        self
    }

    /// Gives the nodes certificates; see [`Cluster::certs`]. The cluster's own clients connect as `root`.
    #[must_use]
    pub fn with_tls(mut self) -> Self {
        self.with_tls = true;
        self
    }

    /// Gives the nodes an etcd port, except those of [`Cluster::join`]; see [`Node::etcd_address`].
    #[must_use]
    pub fn etcd(mut self) -> Self {
        self.etcd_except.get_or_insert_default();
        self
    }

    /// Like [`ClusterBuilder::etcd`], but leaves out one node.
    #[must_use]
    pub fn etcd_except(mut self, node: NodeId) -> Self {
        self.etcd_except.get_or_insert_default().push(node);
        self
    }

    /// Gives the nodes a Redis port, except those of [`Cluster::join`]; see [`Node::redis_address`].
    #[must_use]
    pub fn redis(mut self) -> Self {
        self.with_redis = true;
        self
    }

    /// Gives the nodes an AWS port, except those of [`Cluster::join`]; see [`Node::aws_address`].
    #[must_use]
    pub fn aws(mut self) -> Self {
        self.with_aws = true;
        self
    }

    /// Gives the nodes an S3 port, except those of [`Cluster::join`]; see [`Node::s3_address`].
    #[must_use]
    pub fn s3(mut self) -> Self {
        self.with_s3 = true;
        self
    }

    /// Writes the configuration files, starts every node, and waits until all are ready.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub async fn start(self) -> Result<Cluster, ClusterError> {
        let cluster = self.prepare()?;
        match cluster.start_all(TIMEOUT).await {
            Ok(()) => Ok(cluster),
            Err(error) => {
                cluster.mark_failed();
                Err(error)
            }
        }
    }

    /// Writes the configuration files without starting any node.
    ///
    /// # Errors
    /// If a port cannot be reserved or a file cannot be written.
    pub fn prepare(self) -> Result<Cluster, ClusterError> {
        let mut cluster = self.empty()?;
        cluster.nodes = (1..=cluster.builder.nodes).map(|id| cluster.new_node(NodeId(id))).collect::<Result<_, _>>()?;
        let cluster_id = ClusterId(rand::random());
        for node in &cluster.nodes {
            cluster.builder.write_config(cluster.builder.config(cluster_id, &cluster.nodes, node), node)?;
        }
        Ok(cluster)
    }

    /// Creates a cluster without nodes.
    pub(super) fn empty(mut self) -> Result<Cluster, ClusterError> {
        let dir = tempfile::Builder::new().prefix("drover-test-").tempdir();
        let dir = dir.map_err(ClusterError::io("creating a temporary directory"))?;
        let links = self.with_proxies.then(|| Arc::new(Proxies::default()));
        let library =
            self.with_preload.then(|| preload::build(dir.path())).transpose().map_err(ClusterError::Preload)?;
        let certs = self.with_tls.then(|| Certs::create(dir.path().join("certs")));
        if let Some(certs) = &certs {
            self = self.set("tls.certs_dir", certs.dir().display().to_string());
        }
        Ok(Cluster {
            dir: Some(dir),
            certs,
            nodes: Vec::new(),
            links,
            library,
            builder: self,
            failed: AtomicBool::new(false),
        })
    }

    fn config(&self, cluster_id: ClusterId, nodes: &[Node], node: &Node) -> toml::Table {
        let mut root = toml::Table::new();
        put(&mut root, "node.id", int(node.id().0));
        put(&mut root, "node.data_dir", node.data_dir().display().to_string().into());
        put(&mut root, "node.grpc_listen", node.grpc_listen().into());
        put(&mut root, "node.admin_listen", node.admin_address().into());
        put(&mut root, "cluster.id", cluster_id.to_string().into());
        put(&mut root, "bootstrap.nodes", nodes.iter().map(bootstrap_node).collect::<Vec<_>>().into());
        put(&mut root, "bootstrap.groups", self.bootstrap_groups(nodes).into());
        put(&mut root, "bootstrap.routes", self.bootstrap_routes().into());
        root
    }

    /// Writes a node's configuration file: `root` and the overridden settings.
    pub(super) fn write_config(&self, mut root: toml::Table, node: &Node) -> Result<(), ClusterError> {
        if node.serves_etcd() {
            put(&mut root, "etcd.listen", node.etcd_address().into());
        }
        if node.serves_redis() {
            put(&mut root, "redis.listen", node.redis_address().into());
        }
        if node.serves_aws() {
            put(&mut root, "aws.listen", node.aws_address().into());
        }
        if node.serves_s3() {
            put(&mut root, "s3.listen", node.s3_address().into());
        }
        let own = self.node_settings.get(&node.id()).into_iter().flatten();
        for (path, value) in self.settings.iter().chain(own) {
            put(&mut root, path, value.clone());
        }
        write(node.config_path(), &root.to_string())
    }

    fn bootstrap_groups(&self, nodes: &[Node]) -> Vec<toml::Value> {
        let replicas: Vec<toml::Value> = nodes.iter().map(|node| int(node.id().0)).collect();
        let groups = GroupId::DEFAULT.0..=GroupId::DEFAULT.0 + self.data_groups;
        groups
            .map(|id| {
                let fields = [("id".to_owned(), int(id)), ("replicas".to_owned(), replicas.clone().into())];
                toml::Value::Table(fields.into_iter().collect())
            })
            .collect()
    }

    fn bootstrap_routes(&self) -> Vec<toml::Value> {
        let cuts = match &self.split {
            Split::Letters => letters(self.data_groups),
            Split::At(keys) => keys.clone(),
        };
        let starts = std::iter::once(Vec::new()).chain(cuts.iter().cloned());
        let ends = cuts.iter().map(Some).chain(std::iter::once(None));
        let groups = (0..).map(|n| match self.data_groups {
            0 => GroupId::DEFAULT.0,
            count => GroupId::DEFAULT.0 + 1 + n % count,
        });
        let routes = starts.zip(ends).zip(groups);
        routes
            .map(|((start, end), group)| {
                let mut route = toml::Table::new();
                route.insert("start".to_owned(), escape(&start).into());
                if let Some(end) = end {
                    route.insert("end".to_owned(), escape(end).into());
                }
                route.insert("group".to_owned(), int(group));
                toml::Value::Table(route)
            })
            .collect()
    }
}

/// Returns one-letter keys that split `a` to `z` into equal parts.
fn letters(groups: u64) -> Vec<Vec<u8>> {
    (1..groups).map(|n| vec![b'a' + u8::try_from(n * 26 / groups).expect("less than 26")]).collect()
}

fn bootstrap_node(node: &Node) -> toml::Value {
    let fields = [
        ("id".to_owned(), int(node.id().0)),
        ("grpc".to_owned(), node.grpc_address().into()),
        ("admin".to_owned(), node.admin_address().into()),
    ];
    toml::Value::Table(fields.into_iter().collect())
}

/// Adds settings to a node's existing configuration file.
pub(super) fn add_settings(path: &Path, settings: &BTreeMap<String, toml::Value>) -> Result<(), ClusterError> {
    let text = std::fs::read_to_string(path).map_err(ClusterError::io(format!("reading {}", path.display())))?;
    let mut root: toml::Table = text.parse().expect("`drover node join` writes valid TOML");
    for (name, value) in settings {
        put(&mut root, name, value.clone());
    }
    write(path, &root.to_string())
}

fn put(root: &mut toml::Table, path: &str, value: toml::Value) {
    let (section, name) = path.split_once('.').expect("settings are named section.name");
    let section = root.entry(section).or_insert_with(|| toml::Table::new().into());
    let section = section.as_table_mut().expect("top-level entries are tables");
    section.insert(name.to_owned(), value);
}

fn int(number: u64) -> toml::Value {
    toml::Value::Integer(i64::try_from(number).expect("test numbers are small"))
}

fn write(path: &Path, text: &str) -> Result<(), ClusterError> {
    std::fs::write(path, text).map_err(ClusterError::io(format!("writing {}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_gets_the_same_bootstrap_and_its_own_settings() {
        let builder = Cluster::builder().data_groups(3).set("raft.heartbeat_ms", 50);
        let cluster = builder.set_on(NodeId(2), "limits.value_bytes", 9).prepare().unwrap();
        let configs: Vec<toml::Table> = cluster
            .nodes()
            .iter()
            .map(|node| std::fs::read_to_string(node.config_path()).unwrap().parse().unwrap())
            .collect();
        for (node, config) in cluster.nodes().iter().zip(&configs) {
            assert_eq!(config["bootstrap"], configs[0]["bootstrap"]);
            assert_eq!(config["cluster"], configs[0]["cluster"]);
            assert_eq!(config["raft"]["heartbeat_ms"].as_integer(), Some(50));
            assert_eq!(config["node"]["grpc_listen"].as_str(), Some(node.grpc_address().as_str()));
            assert_eq!(config.contains_key("limits"), node.id() == NodeId(2));
        }
        let groups: Vec<i64> =
            configs[0]["bootstrap"]["groups"].as_array().unwrap().iter().filter_map(|g| g["id"].as_integer()).collect();
        assert_eq!(groups, [1, 2, 3, 4]);
    }

    #[test]
    fn routes_tile_the_key_space_and_alternate_between_groups() {
        let split = Split::At(vec![b"b\0".to_vec(), b"m".to_vec(), b"x".to_vec()]);
        let routes = Cluster::builder().data_groups(2).split(split).bootstrap_routes();
        let bounds: Vec<(&str, Option<&str>, i64)> = routes
            .iter()
            .map(|r| {
                let end = r.get("end").and_then(toml::Value::as_str);
                (r["start"].as_str().unwrap(), end, r["group"].as_integer().unwrap())
            })
            .collect();
        let expect = [("", Some("b\\x00"), 2), ("b\\x00", Some("m"), 3), ("m", Some("x"), 2), ("x", None, 3)];
        assert_eq!(bounds, expect);
        assert_eq!(letters(3), [b"i", b"r"]);
    }
}
