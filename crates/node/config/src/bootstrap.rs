//! The `[bootstrap]` section: the initial nodes, groups and routes of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use drover_catalog::{Route, RouteState};
use drover_types::{End, GroupId, Interval, NodeId, RouteId, ShardId, unescape};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::read::{Reader, nearest};
use super::table::Bootstrap;
use super::tiling;
use super::value::{Address, BadValue, Kind, SettingValue};

const NODES: &str = "bootstrap.nodes";
const GROUPS: &str = "bootstrap.groups";
const ROUTES: &str = "bootstrap.routes";

/// A node of the new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapNode {
    /// The node id.
    pub id: NodeId,
    /// The gRPC address for clients and peers.
    pub grpc: Address,
    /// The HTTP address for health and metrics.
    pub admin: Address,
}

/// A Raft group of the new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapGroup {
    /// The group id.
    pub id: GroupId,
    /// The nodes that hold a replica.
    pub replicas: Vec<NodeId>,
}

/// A route of the new cluster, as configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteSpec {
    /// The key range.
    pub interval: Interval,
    /// The group that owns the range.
    pub group: GroupId,
}

impl Bootstrap {
    /// The node with this id.
    pub fn node(&self, id: NodeId) -> Option<&BootstrapNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The routes in key order. The n-th gets route id n and shard id n, so nodes agree on the ids even if their files
    /// list the routes in different orders.
    pub fn assigned_routes(&self) -> Vec<Route> {
        let mut routes: Vec<&RouteSpec> = self.routes.iter().collect();
        routes.sort_by(|a, b| a.interval.start().cmp(b.interval.start()));
        (1..)
            .zip(routes)
            .map(|(n, route)| Route {
                id: RouteId(n),
                shard: ShardId(n),
                interval: route.interval.clone(),
                group: route.group,
                state: RouteState::Active,
            })
            .collect()
    }

    /// Validates the lists and records every problem. A node that joins an existing cluster must omit them.
    pub(super) fn check(&self, this_node: NodeId, joins: bool, reader: &mut Reader<'_>) {
        if reader.is_invalid("cluster.join") {
            return;
        }
        let lists =
            [(NODES, self.nodes.is_empty()), (GROUPS, self.groups.is_empty()), (ROUTES, self.routes.is_empty())];
        for (path, is_empty) in lists {
            match joins {
                _ if reader.is_invalid(path) => {}
                true if is_empty => {}
                true => reader.refuse(path, "remove this setting: the node joins an existing cluster (cluster.join)"),
                false if is_empty => reader.report_missing(path),
                false => {}
            }
        }
        if joins {
            return;
        }
        // A list that failed to parse is empty. References to it are not checked: it might contain their ids.
        if !self.nodes.is_empty() {
            self.check_nodes(this_node, reader);
        }
        if !self.groups.is_empty() {
            self.check_groups(reader);
        }
        if !self.routes.is_empty() {
            self.check_routes(reader);
        }
    }

    fn check_nodes(&self, this_node: NodeId, reader: &mut Reader<'_>) {
        let mut ids = BTreeSet::new();
        let mut addresses = BTreeMap::new();
        for (i, node) in self.nodes.iter().enumerate() {
            if node.id == NodeId(0) {
                reader.refuse(format!("bootstrap.nodes[{i}].id"), "0 is not a node id; they start at 1");
            }
            if !ids.insert(node.id) {
                reader.refuse(format!("bootstrap.nodes[{i}].id"), format!("node {} is listed twice", node.id));
            }
            for (field, address) in [("grpc", &node.grpc), ("admin", &node.admin)] {
                if let Some(other) = addresses.insert(address, node.id) {
                    let message = format!("{address} is already the address of node {other}");
                    reader.refuse(format!("bootstrap.nodes[{i}].{field}"), message);
                }
            }
        }
        if self.node(this_node).is_none() {
            let message = format!("this node (node.id = {this_node}) is not listed");
            reader.refuse_constraint(NODES, &["node.id"], message);
        }
    }

    fn check_groups(&self, reader: &mut Reader<'_>) {
        let mut ids = BTreeSet::new();
        for (i, group) in self.groups.iter().enumerate() {
            if group.id == GroupId(0) {
                reader.refuse(format!("bootstrap.groups[{i}].id"), "0 is not a group id; they start at 1");
            }
            if !ids.insert(group.id) {
                reader.refuse(format!("bootstrap.groups[{i}].id"), format!("group {} is listed twice", group.id));
            }
            if group.replicas.is_empty() {
                reader.refuse(format!("bootstrap.groups[{i}].replicas"), "the group has no replica");
            }
            let mut replicas = BTreeSet::new();
            for node in &group.replicas {
                if !replicas.insert(node) {
                    let message = format!("node {node} is listed twice");
                    reader.refuse(format!("bootstrap.groups[{i}].replicas"), message);
                }
                if !self.nodes.is_empty() && self.node(*node).is_none() {
                    let message = format!("node {node} is not in bootstrap.nodes");
                    reader.refuse(format!("bootstrap.groups[{i}].replicas"), message);
                }
            }
        }
        if !ids.contains(&GroupId::DEFAULT) {
            let message = "group 1 is missing; it holds the catalog and the timestamp oracle";
            reader.refuse(GROUPS, message);
        }
    }

    fn check_routes(&self, reader: &mut Reader<'_>) {
        for (i, route) in self.routes.iter().enumerate() {
            if !self.groups.is_empty() && !self.groups.iter().any(|group| group.id == route.group) {
                let message = format!("group {} is not in bootstrap.groups", route.group);
                reader.refuse(format!("bootstrap.routes[{i}].group"), message);
            }
        }
        let intervals: Vec<&Interval> = self.routes.iter().map(|route| &route.interval).collect();
        for (index, why) in tiling::check(&intervals) {
            reader.refuse(format!("bootstrap.routes[{index}]"), why);
        }
    }
}

/// Reads the fields of one table in a list and collects their errors.
struct Fields<'a, 'i> {
    item: &'a Spanned<DeValue<'i>>,
    table: &'a DeTable<'i>,
    bad: Vec<BadValue>,
    /// Known fields that closely match an unknown name in the table.
    suggested: Vec<&'static str>,
}

impl<'a, 'i> Fields<'a, 'i> {
    /// Fails if `item` is not a table. Records an error for each field that is not in `known`.
    fn open(item: &'a Spanned<DeValue<'i>>, known: &[&'static str]) -> Result<Self, Vec<BadValue>> {
        let DeValue::Table(table) = item.as_ref() else {
            let message = format!("expected a table, found {}", item.as_ref().type_str());
            return Err(vec![BadValue::new(item.span(), message)]);
        };
        let mut fields = Self { item, table, bad: Vec::new(), suggested: Vec::new() };
        for name in table.keys().filter(|name| !known.contains(&name.as_ref().as_ref())) {
            fields.suggested.extend(nearest(name.as_ref(), known.iter().copied()));
            let message = format!("there is no such field; the fields are {}", known.join(", "));
            fields.refuse(name.as_ref(), name.span(), message);
        }
        Ok(fields)
    }

    fn refuse(&mut self, name: &str, span: Range<usize>, message: impl Into<String>) {
        self.bad.push(BadValue::new(span, message).inside(&format!(".{name}")));
    }

    /// Reads an optional field. Returns `None` if it is invalid and `Some(None)` if it is absent.
    fn optional<T: SettingValue>(&mut self, name: &str) -> Option<Option<T>> {
        match self.table.get(name).map(T::from_toml).transpose() {
            Ok(value) => Some(value),
            Err(all) => {
                self.bad.extend(all.into_iter().map(|bad| bad.inside(&format!(".{name}"))));
                None
            }
        }
    }

    fn required<T: SettingValue>(&mut self, name: &str) -> Option<T> {
        let value = self.optional(name)?;
        if value.is_none() {
            self.report_missing(name, "is missing");
        }
        value
    }

    /// Records a missing field, unless it appears to be present under a misspelled name.
    fn report_missing(&mut self, name: &str, message: &str) {
        if !self.suggested.contains(&name) {
            self.refuse(name, self.item.span(), message);
        }
    }

    /// Reads a range bound, either from `name` as escaped text or from `<name>_hex` as hexadecimal digits.
    fn bound(&mut self, name: &str) -> Option<Option<Bytes>> {
        let hex_name = format!("{name}_hex");
        let text = self.optional::<EscapedKey>(name);
        let digits = self.optional::<HexKey>(&hex_name);
        match (text?, digits?) {
            (Some(_), Some(_)) => {
                let message = format!("{name} and {hex_name} are both set; set only one");
                self.refuse(&hex_name, self.item.span(), message);
                None
            }
            (Some(EscapedKey(key)), None) | (None, Some(HexKey(key))) => Some(Some(key)),
            (None, None) => Some(None),
        }
    }

    /// Returns the element if all fields were valid.
    fn close<T>(self, element: Option<T>) -> Result<T, Vec<BadValue>> {
        element.filter(|_| self.bad.is_empty()).ok_or(self.bad)
    }
}

/// An element of a list setting.
trait Item: Sized {
    fn read(item: &Spanned<DeValue<'_>>) -> Result<Self, Vec<BadValue>>;
}

impl Item for BootstrapNode {
    fn read(item: &Spanned<DeValue<'_>>) -> Result<Self, Vec<BadValue>> {
        let mut fields = Fields::open(item, &["id", "grpc", "admin"])?;
        let id = fields.required("id");
        let grpc = fields.required("grpc");
        let admin = fields.required("admin");
        fields.close((|| Some(Self { id: id?, grpc: grpc?, admin: admin? }))())
    }
}

impl Item for BootstrapGroup {
    fn read(item: &Spanned<DeValue<'_>>) -> Result<Self, Vec<BadValue>> {
        let mut fields = Fields::open(item, &["id", "replicas"])?;
        let id = fields.required("id");
        let replicas = fields.required("replicas");
        fields.close((|| Some(Self { id: id?, replicas: replicas? }))())
    }
}

impl Item for RouteSpec {
    fn read(item: &Spanned<DeValue<'_>>) -> Result<Self, Vec<BadValue>> {
        let mut fields = Fields::open(item, &["start", "start_hex", "end", "end_hex", "group"])?;
        let start = fields.bound("start");
        let end = fields.bound("end");
        let group = fields.required("group");
        if start == Some(None) {
            fields.report_missing("start", "is missing; use '' for the first route");
        }
        let mut interval = None;
        if end == Some(Some(Bytes::new())) {
            let message = "the end is empty, so the route covers no key; omit it for a route without an upper bound";
            fields.refuse("end", item.span(), message);
        } else if let (Some(Some(start)), Some(end)) = (start, end) {
            match Interval::new(start, end.map_or(End::Unbounded, End::Key)) {
                Ok(valid) => interval = Some(valid),
                Err(error) => fields.bad.push(BadValue::new(item.span(), error.to_string())),
            }
        }
        fields.close(interval.zip(group).map(|(interval, group)| Self { interval, group }))
    }
}

impl Item for NodeId {
    fn read(item: &Spanned<DeValue<'_>>) -> Result<Self, Vec<BadValue>> {
        Self::from_toml(item)
    }
}

impl<T: Item> SettingValue for Vec<T> {
    const KIND: Kind = Kind::List;
    const ABSENT: Option<fn() -> Self> = Some(Self::default);

    fn from_text(text: &str) -> Result<Self, String> {
        let value = DeValue::parse(text).map_err(|error| format!("not a TOML array: {}", error.message()))?;
        let describe = |bad: BadValue| match bad.at.as_str() {
            "" => bad.message,
            at => format!("{at}: {}", bad.message),
        };
        Self::from_toml(&value).map_err(|all| all.into_iter().map(describe).collect::<Vec<_>>().join("; "))
    }

    fn from_toml(value: &Spanned<DeValue<'_>>) -> Result<Self, Vec<BadValue>> {
        let DeValue::Array(items) = value.as_ref() else {
            let message = format!("expected a list, found {}", value.as_ref().type_str());
            return Err(vec![BadValue::new(value.span(), message)]);
        };
        let mut read = Vec::new();
        let mut bad = Vec::new();
        for (i, item) in items.iter().enumerate() {
            match T::read(item) {
                Ok(item) => read.push(item),
                Err(all) => bad.extend(all.into_iter().map(|bad| bad.inside(&format!("[{i}]")))),
            }
        }
        if bad.is_empty() { Ok(read) } else { Err(bad) }
    }
}

struct EscapedKey(Bytes);

impl SettingValue for EscapedKey {
    const KIND: Kind = Kind::Text("a key");

    fn from_text(text: &str) -> Result<Self, String> {
        unescape(text).map(|key| Self(key.into()))
    }
}

struct HexKey(Bytes);

impl SettingValue for HexKey {
    const KIND: Kind = Kind::Text("hexadecimal digits");

    fn from_text(text: &str) -> Result<Self, String> {
        let bytes = hex::decode(text).map_err(|_| format!("{text:?} is not an even number of hexadecimal digits"))?;
        Ok(Self(bytes.into()))
    }
}
