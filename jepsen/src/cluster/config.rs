//! The initial node configuration: nodes, groups and routes.

use drover_testkit::cluster::Certs;
use toml::{Table, Value};

use super::{Cluster, DATA_GROUPS, Plan, SPLITS};
use crate::net::Net;

impl Cluster {
    /// Returns a node's initial configuration.
    pub(super) fn config(&self, id: &str, node: u64) -> Table {
        let addresses = self.net.addresses(node);
        let mut root = Table::new();
        put(&mut root, "node.id", int(node));
        put(&mut root, "node.data_dir", self.data_dir(node).display().to_string().into());
        put(&mut root, "node.grpc_listen", addresses.listen.into());
        put(&mut root, "node.admin_listen", addresses.admin.into());
        if let Some(protocol) = self.plan.protocol {
            put(&mut root, &format!("{protocol}.listen"), addresses.protocol.into());
        }
        put(&mut root, "cluster.id", id.into());
        let nodes = self.nodes().into_iter().map(|other| {
            let addresses = self.net.addresses(other);
            table([("id", int(other)), ("grpc", addresses.advertise.into()), ("admin", addresses.admin.into())])
        });
        put(&mut root, "bootstrap.nodes", nodes.collect::<Vec<_>>().into());
        let last_group = 1 + DATA_GROUPS + self.plan.extra_groups.len() as u64 + self.plan.spare_groups;
        let groups = (1..=last_group).map(|group| {
            let holders: Vec<Value> = self.replicas(group).into_iter().map(int).collect();
            table([("id", int(group)), ("replicas", holders.into())])
        });
        put(&mut root, "bootstrap.groups", groups.collect::<Vec<_>>().into());
        put(
            &mut root,
            "bootstrap.routes",
            routes(self.plan.prefix, &self.plan.extra_splits, &self.plan.extra_groups).into(),
        );
        for (name, value) in &self.plan.settings {
            put(&mut root, name, value.clone());
        }
        root
    }
}

/// Creates certificates for all addresses, and adds them to the settings.
pub(super) fn add_certificates(plan: &mut Plan, net: &Net) -> Certs {
    let addresses = (1..=plan.nodes).map(|node| net.addresses(node)).flat_map(|node| [node.advertise, node.admin]);
    let hosts: Vec<String> = addresses.filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned())).collect();
    let certs = Certs::for_hosts(plan.dir.join("certs"), &hosts);
    plan.settings.insert("tls.certs_dir".to_owned(), certs.dir().display().to_string().into());
    certs
}

/// Places a group on `count` consecutive nodes, offset by its ID, or on all nodes of a smaller cluster.
pub(super) fn replicas(nodes: u64, count: u64, group: u64) -> Vec<u64> {
    let mut holders: Vec<u64> = (0..nodes.min(count)).map(|n| (group - 1 + n) % nodes + 1).collect();
    holders.sort_unstable();
    holders
}

fn routes(prefix: &str, extra_splits: &[String], extra_groups: &[String]) -> Vec<Value> {
    let extra = || extra_splits.iter().chain(extra_groups).map(String::as_str);
    let cuts = || SPLITS.into_iter().chain(extra()).map(|cut| format!("{prefix}{cut}"));
    let starts = std::iter::once(String::new()).chain(cuts());
    let ends = cuts().map(Some).chain(std::iter::once(None));
    let groups =
        (0..).map(|n| 2 + n % DATA_GROUPS).take(1 + SPLITS.len() + extra_splits.len()).chain(2 + DATA_GROUPS..);
    let routes = starts.zip(ends).zip(groups);
    routes
        .map(|((start, end), group)| {
            let mut fields = vec![("start", start.into()), ("group", int(group))];
            fields.extend(end.map(|end| ("end", end.into())));
            table(fields)
        })
        .collect()
}

/// Sets the value at `path`, which has the form `section.name`.
pub(super) fn put(root: &mut Table, path: &str, value: Value) {
    let (section, name) = path.split_once('.').expect("settings have the form section.name");
    let section = root.entry(section).or_insert_with(|| Table::new().into());
    section.as_table_mut().expect("top-level values are tables").insert(name.to_owned(), value);
}

fn table<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    Value::Table(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn int(number: u64) -> Value {
    Value::Integer(i64::try_from(number).expect("these numbers are small"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::RANGES;
    use super::*;
    use crate::workload::{set_prefix, set_splits, sparse};

    #[test]
    fn groups_are_spread_over_three_nodes_each() {
        assert_eq!(replicas(5, 3, 1), [1, 2, 3]);
        assert_eq!(replicas(5, 3, 4), [1, 4, 5]);
        assert_eq!(replicas(3, 3, 2), [1, 2, 3]);
        assert_eq!(replicas(1, 3, 4), [1]);
    }

    #[test]
    fn routes_tile_the_keys_and_the_prefixes_lie_in_different_groups() {
        let routes = routes("", &set_splits(4_000), &sparse::keys());
        let ends: Vec<Option<&str>> = routes.iter().map(|route| route.get("end").and_then(Value::as_str)).collect();
        let starts: Vec<&str> = routes.iter().filter_map(|route| route["start"].as_str()).collect();
        assert_eq!(starts[0], "");
        assert!(starts[1..].iter().zip(&ends).all(|(start, end)| Some(*start) == *end) && ends.last() == Some(&None));
        let group = |key: &str| {
            let at = starts.partition_point(|start| *start <= key) - 1;
            routes[at]["group"].as_integer()
        };
        assert!(sparse::keys().iter().map(|key| group(key)).eq((5..=100).map(Some)));
        let of_set = |set| ["a", "m", "z"].map(|letter| set_prefix(set) + letter);
        for keys in [RANGES.map(str::to_owned), of_set(0), of_set(1), of_set(2)] {
            let groups: BTreeSet<_> = keys.iter().map(|key| group(key)).collect();
            assert_eq!(groups.len(), 3, "{keys:?}");
        }
    }
}
