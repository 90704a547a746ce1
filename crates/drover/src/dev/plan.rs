//! The topology of a development cluster.

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::Context;
use clap::Args;
use drover_types::{ClusterId, NodeId, escape, unescape};
use serde::{Deserialize, Serialize};
use toml::{Table, Value, toml};

use super::created::CreatedPaths;
use crate::cli::UsageError;

/// The group that hosts the catalog and the oracle. It owns no user keys.
const DEFAULT_GROUP: u64 = 1;
/// Replicas per group, capped at the number of nodes.
const REPLICAS: u64 = 3;

const NODES: RangeInclusive<u64> = 1..=99;
const DATA_GROUPS: RangeInclusive<u64> = 1..=999;

/// Topology options. An omitted option keeps its saved value, or takes its default in a new cluster.
#[derive(Debug, Clone, Default, Args)]
pub struct PlanArgs {
    /// Number of nodes [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(NODES))]
    nodes: Option<u64>,
    /// Number of groups that own keys, in addition to group 1 [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(DATA_GROUPS))]
    data_groups: Option<u64>,
    /// Node N listens on this port plus 2N - 2 (gRPC) and 2N - 1 (HTTP) [default: 7400].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    base_port: Option<u16>,
    /// Split keys between the data groups: ascending, one fewer than the groups, with \xNN for unprintable bytes. The
    /// default divides a to z evenly (i and r for three groups).
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    split_at: Option<Vec<String>>,
}

/// A development cluster; `plan.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    #[serde(with = "as_text")]
    pub cluster_id: ClusterId,
    pub nodes: u64,
    pub data_groups: u64,
    pub base_port: u16,
    /// Escaped keys.
    pub split_at: Vec<String>,
}

impl Plan {
    /// Loads the plan in `dir`, or creates one from `args` and saves it.
    pub fn open(dir: &Path, args: &PlanArgs, created: &mut CreatedPaths) -> anyhow::Result<Self> {
        let path = dir.join("plan.json");
        match std::fs::read(&path) {
            Ok(text) => {
                let plan = Self::parse(&text)
                    .with_context(|| format!("{} is damaged; use another directory", path.display()))?;
                plan.check_args(args).with_context(|| format!("the cluster in {} was not changed", dir.display()))?;
                Ok(plan)
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let plan = Self::new(ClusterId(rand::random()), args)?;
                let text = serde_json::to_string_pretty(&plan)?;
                created.file(&path, &text)?;
                Ok(plan)
            }
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Parses a saved plan and validates it like command-line options, because an edited file could hold counts that
    /// are zero or too large.
    fn parse(text: &[u8]) -> anyhow::Result<Self> {
        let Self { cluster_id, nodes, data_groups, base_port, split_at } = serde_json::from_slice(text)?;
        let nodes = Some(nodes);
        let data_groups = Some(data_groups);
        let base_port = Some(base_port);
        let plan = Self::new(cluster_id, &PlanArgs { nodes, data_groups, base_port, split_at: Some(split_at) });
        // A bad file is not a usage error.
        plan.map_err(|wrong| anyhow::Error::msg(wrong.0))
    }

    fn new(cluster_id: ClusterId, args: &PlanArgs) -> Result<Self, UsageError> {
        let nodes = args.nodes.unwrap_or(3);
        let data_groups = args.data_groups.unwrap_or(3);
        let base_port = args.base_port.unwrap_or(7400);
        if !NODES.contains(&nodes) || !DATA_GROUPS.contains(&data_groups) || base_port == 0 {
            let why = format!("invalid cluster: {nodes} nodes, {data_groups} data groups, base port {base_port}");
            return Err(UsageError(why));
        }
        if u64::from(base_port) + 2 * nodes > 1 << 16 {
            return Err(UsageError(format!(
                "--base-port {base_port}: there are not enough ports above it for {nodes} nodes"
            )));
        }
        let split_at = match &args.split_at {
            Some(keys) => checked_splits(keys, data_groups)?,
            None => letters(data_groups)?,
        };
        Ok(Self { cluster_id, nodes, data_groups, base_port, split_at })
    }

    /// Rejects options that contradict the plan.
    fn check_args(&self, args: &PlanArgs) -> Result<(), UsageError> {
        let split_at = args.split_at.as_ref().map(|keys| checked_splits(keys, self.data_groups)).transpose()?;
        let shown = |keys: &[String]| keys.join(",");
        let table = [
            ("nodes", args.nodes.map(|n| n.to_string()), self.nodes.to_string()),
            ("data-groups", args.data_groups.map(|n| n.to_string()), self.data_groups.to_string()),
            ("base-port", args.base_port.map(|n| n.to_string()), self.base_port.to_string()),
            ("split-at", split_at.as_deref().map(shown), shown(&self.split_at)),
        ];
        for (option, wanted, found) in table {
            if let Some(wanted) = wanted.filter(|wanted| *wanted != found) {
                let why =
                    format!("--{option} {wanted} contradicts it ({found}); omit the option, or use another --data");
                return Err(UsageError(why));
            }
        }
        Ok(())
    }

    /// The ids of all nodes.
    pub fn node_ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes).map(NodeId)
    }

    /// One route for each group above [`DEFAULT_GROUP`], in the format of the configuration file.
    pub fn routes(&self) -> Vec<Table> {
        let starts = std::iter::once("").chain(self.split_at.iter().map(String::as_str));
        let route = |(n, start): (usize, &str)| {
            let mut route = toml! { start = start };
            route.extend(self.split_at.get(n).map(|end| ("end".to_owned(), Value::from(end.as_str()))));
            route.extend(toml! { group = (DEFAULT_GROUP + 1 + n as u64) });
            route
        };
        starts.enumerate().map(route).collect()
    }

    /// Renders a node's configuration file.
    pub fn node_config(&self, id: NodeId, data_dir: &Path) -> anyhow::Result<String> {
        let data_dir = data_dir.to_str().with_context(|| format!("{} is not UTF-8", data_dir.display()))?;
        let node = |id: NodeId| toml! { id = (id.0) grpc = (self.address(id, 0)) admin = (self.address(id, 1)) };
        let group = |id: u64| toml! { id = id replicas = (self.replicas(id)) };
        let file = toml! {
            [node]
            id = (id.0)
            data_dir = data_dir
            grpc_listen = (self.address(id, 0))
            admin_listen = (self.address(id, 1))

            [cluster]
            id = (self.cluster_id.to_string())

            [bootstrap]
            nodes = (Vec::from_iter(self.node_ids().map(node)))
            groups = (Vec::from_iter((DEFAULT_GROUP..=DEFAULT_GROUP + self.data_groups).map(group)))
            routes = (self.routes())
        };
        Ok(format!("# Written by drover dev, and kept as it is from then on: changes here stay.\n\n{file}"))
    }

    /// A node's address for another protocol, if `flag` gives node 1 `first_port`.
    pub fn protocol_address(&self, flag: &str, first_port: u16, id: NodeId) -> Result<String, UsageError> {
        let port = u64::from(first_port) + id.0 - 1;
        let base = u64::from(self.base_port);
        if !(1..1 << 16).contains(&port) || (base..base + 2 * self.nodes).contains(&port) {
            return Err(UsageError(format!("{flag} {first_port}: node {id} cannot use port {port}; choose another")));
        }
        Ok(format!("127.0.0.1:{port}"))
    }

    fn address(&self, id: NodeId, offset: u64) -> String {
        format!("127.0.0.1:{}", u64::from(self.base_port) + 2 * (id.0 - 1) + offset)
    }

    /// Places replicas round-robin, so that all nodes hold about the same number.
    fn replicas(&self, group: u64) -> Vec<u64> {
        let mut replicas: Vec<u64> =
            (0..REPLICAS.min(self.nodes)).map(|n| 1 + (group - DEFAULT_GROUP + n) % self.nodes).collect();
        replicas.sort_unstable();
        replicas
    }
}

/// One-letter keys that cut a to z into equal parts.
fn letters(groups: u64) -> Result<Vec<String>, UsageError> {
    if groups > 26 {
        return Err(UsageError(format!(
            "--data-groups {groups}: there are only 26 letters to split at; give --split-at"
        )));
    }
    Ok((1..groups).filter_map(|n| u8::try_from(n * 26 / groups).ok()).map(|n| escape(&[b'a' + n])).collect())
}

/// Validates split keys and returns them in canonical escaped form.
fn checked_splits(keys: &[String], groups: u64) -> Result<Vec<String>, UsageError> {
    let keys: Vec<Vec<u8>> = keys
        .iter()
        .map(|key| unescape(key).map_err(|error| UsageError(format!("--split-at {key}: {error}"))))
        .collect::<Result<_, _>>()?;
    if keys.len() as u64 + 1 != groups {
        return Err(UsageError(format!(
            "--split-at gives {} keys; {groups} data groups need {}",
            keys.len(),
            groups - 1
        )));
    }
    if keys.iter().any(Vec::is_empty) || !keys.is_sorted_by(|a, b| a < b) {
        return Err(UsageError("--split-at: the keys must be in ascending order, without an empty one".to_owned()));
    }
    Ok(keys.iter().map(|key| escape(key)).collect())
}

mod as_text {
    use drover_types::ClusterId;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(id: &ClusterId, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ClusterId, D::Error> {
        String::deserialize(from)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use drover_config::{Config, Sources};
    use proptest::prelude::*;

    use super::*;

    fn open(dir: &Path, args: &PlanArgs) -> anyhow::Result<Plan> {
        let mut created = CreatedPaths::default();
        let plan = Plan::open(dir, args, &mut created);
        created.keep();
        plan
    }

    fn args(nodes: u64, data_groups: u64, split_at: Option<&[&str]>) -> PlanArgs {
        PlanArgs {
            nodes: Some(nodes),
            data_groups: Some(data_groups),
            base_port: Some(9000),
            split_at: split_at.map(|keys| keys.iter().map(|&key| key.to_owned()).collect()),
        }
    }

    fn load(plan: &Plan, id: NodeId) -> Config {
        let temp = tempfile::tempdir().unwrap();
        let file = temp.path().join("node.toml");
        std::fs::write(&file, plan.node_config(id, &temp.path().join("data")).unwrap()).unwrap();
        Config::load(&Sources { file: Some(file), ..Sources::default() }).unwrap()
    }

    #[test]
    fn every_node_accepts_its_configuration_and_all_agree_on_the_cluster() {
        for (nodes, groups, split) in [(1, 1, None), (3, 3, None), (5, 26, None), (4, 3, Some(&["D", "\\xff"][..]))] {
            let plan = Plan::new(ClusterId([5; 16]), &args(nodes, groups, split)).unwrap();
            let configs: Vec<Config> = plan.node_ids().map(|id| load(&plan, id)).collect();
            for config in &configs {
                assert_eq!(config.bootstrap, configs[0].bootstrap);
                assert_eq!(config.cluster.id, plan.cluster_id);
                let listed = config.bootstrap.node(config.node.id).unwrap();
                assert_eq!(listed.grpc.to_string(), config.node.grpc_listen.to_string());
                assert_eq!(listed.admin.to_string(), config.node.admin_listen.to_string());
            }
            let bootstrap = &configs[0].bootstrap;
            assert_eq!(bootstrap.groups.len() as u64, groups + 1);
            let owners: Vec<u64> = bootstrap.assigned_routes().iter().map(|route| route.group.0).collect();
            assert_eq!(owners, (2..=groups + 1).collect::<Vec<_>>(), "group 1 owns nothing, each other one route");
            let held = |id| bootstrap.groups.iter().filter(|group| group.replicas.contains(&id)).count();
            let least = plan.node_ids().map(held).min().unwrap();
            let most = plan.node_ids().map(held).max().unwrap();
            assert!(most - least <= 2, "{least} to {most} replicas");
        }
    }

    #[test]
    fn letters_cut_the_alphabet_into_equal_parts() {
        assert_eq!(letters(3).unwrap(), ["i", "r"]);
        assert_eq!(letters(1).unwrap(), [""; 0]);
        let all = letters(26).unwrap();
        assert!(all.is_sorted_by(|a, b| a < b) && all.len() == 25);
        assert!(letters(27).is_err());
    }

    #[test]
    fn invalid_split_keys_are_rejected() {
        for (split, expect) in
            [(["a", "a"], "ascending"), (["", "a"], "without an empty one"), (["a", "\\q"], "unknown escape")]
        {
            let error = Plan::new(ClusterId([5; 16]), &args(3, 3, Some(&split))).unwrap_err().to_string();
            assert!(error.contains(expect), "{error}");
        }
    }

    #[test]
    fn the_same_directory_gives_the_same_cluster_and_refuses_contradictions() {
        let temp = tempfile::tempdir().unwrap();
        let first = open(temp.path(), &args(3, 3, Some(&["a", "b"]))).unwrap();
        assert_eq!(open(temp.path(), &PlanArgs::default()).unwrap(), first);
        assert_eq!(open(temp.path(), &args(3, 3, Some(&["\\x61", "b"]))).unwrap(), first);
        for (other, option) in [
            (args(4, 3, None), "--nodes 4"),
            (args(3, 2, None), "--data-groups 2"),
            (args(3, 3, Some(&["a", "c"])), "--split-at a,c"),
            (PlanArgs { base_port: Some(1), ..PlanArgs::default() }, "--base-port 1"),
        ] {
            let error = format!("{:#}", open(temp.path(), &other).unwrap_err());
            assert!(error.contains(option) && error.contains("contradicts"), "{error}");
        }
        assert_eq!(open(temp.path(), &PlanArgs::default()).unwrap(), first);
        let other = tempfile::tempdir().unwrap();
        assert_ne!(open(other.path(), &PlanArgs::default()).unwrap().cluster_id, first.cluster_id);
    }

    #[test]
    fn a_damaged_plan_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        std::fs::write(temp.path().join("plan.json"), "{").unwrap();
        let error = format!("{:#}", open(temp.path(), &PlanArgs::default()).unwrap_err());
        assert!(error.contains("plan.json is damaged"), "{error}");
    }

    fn saved(nodes: &str, data_groups: &str, base_port: &str, split_at: &str) -> String {
        let cluster_id = ClusterId([5; 16]);
        format!(
            r#"{{"cluster_id":"{cluster_id}","nodes":{nodes},"data_groups":{data_groups},"base_port":{base_port},"split_at":{split_at}}}"#
        )
    }

    #[test]
    fn an_invalid_saved_plan_is_rejected() {
        let good = Plan::parse(saved("4", "2", "9000", r#"["m"]"#).as_bytes()).unwrap();
        assert_eq!(good, Plan::new(ClusterId([5; 16]), &args(4, 2, Some(&["m"]))).unwrap());
        for bad in [
            saved("0", "1", "9000", "[]"),
            saved("18446744073709551615", "1", "9000", "[]"),
            saved("3", "0", "9000", "[]"),
            saved("3", "18446744073709551615", "9000", "[]"),
            saved("3", "1", "0", "[]"),
            saved("3", "1", "65535", "[]"),
            saved("3", "2", "9000", "[]"),
            saved("3", "2", "9000", r#"["\\q"]"#),
            saved("3", "3", "9000", r#"["b", "a"]"#),
        ] {
            assert!(Plan::parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    fn number() -> impl Strategy<Value = String> {
        prop_oneof![(0u64..120).prop_map(|n| n.to_string()), any::<u64>().prop_map(|n| n.to_string()), "[0-9.e-]{0,4}"]
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(text: Vec<u8>) {
            let _ = Plan::parse(&text);
        }

        #[test]
        fn a_saved_plan_is_rejected_or_configures_every_node(
            nodes in number(),
            groups in number(),
            port in number(),
            split in prop_oneof![Just("[]".to_owned()), r#"\["[a-z\\x0-9]{0,4}"(,"[a-z]{0,2}")?\]"#],
        ) {
            if let Ok(plan) = Plan::parse(saved(&nodes, &groups, &port, &split).as_bytes()) {
                prop_assert_eq!(plan.routes().len() as u64, plan.data_groups);
                for id in plan.node_ids() {
                    prop_assert!(plan.node_config(id, Path::new("/data")).is_ok());
                }
                prop_assert_eq!(Plan::parse(serde_json::to_string(&plan).unwrap().as_bytes()).unwrap(), plan);
            }
        }
    }

    #[test]
    fn etcd_ports_are_consecutive_and_apart_from_the_others() {
        let plan = Plan::new(ClusterId([5; 16]), &args(3, 3, None)).unwrap();
        let third = [2379, 8998, 65_534].map(|first| plan.protocol_address("--etcd", first, NodeId(3)).ok());
        assert_eq!(third, [Some("127.0.0.1:2381".to_owned()), None, None]);
    }

    #[test]
    fn ports_must_fit() {
        let fits =
            |port| Plan::new(ClusterId([5; 16]), &PlanArgs { base_port: Some(port), ..args(3, 3, None) }).is_ok();
        assert_eq!([65_530, 65_531].map(fits), [true, false]);
    }
}
