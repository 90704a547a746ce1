//! Checks the consumer groups of Redis streams whose entries hold unique elements.
//!
//! `take` reads new entries, `history` and `claim` deliver pending ones again, and `ack` names an entry that its client
//! has received. At the end, each group takes everything, and `remaining` lists what is pending.
//!
//! An operation with an unknown outcome may take effect at any time after it was sent. An unknown take explains why
//! entries are pending, but only an acknowledgement explains a missing one.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use drover_checkers::Report;
use drover_checkers::history::{Op, Type};
use serde_json::Value;

use super::{Finding, indices, may_have_happened};

/// An entry in a reply.
struct Delivery<'a> {
    element: u64,
    id: Option<(u64, u64)>,
    /// The reply's index in the history.
    ended: u64,
    op: &'a Op<'a>,
}

/// The history of one consumer group.
struct Group<'a> {
    name: String,
    ops: Vec<&'a Op<'a>>,
    /// The adds to its stream, by element.
    adds: BTreeMap<u64, &'a Op<'a>>,
    /// In the order in which they ended.
    deliveries: Vec<Delivery<'a>>,
}

pub fn check(ops: &[Op<'_>]) -> Report {
    let names = ops.iter().filter_map(|op| op.invoke.value["key"].as_str().zip(op.invoke.value["group"].as_str()));
    let groups: Vec<_> = BTreeSet::from_iter(names).into_iter().map(|(key, name)| Group::new(ops, key, name)).collect();
    // An add with an unknown outcome has happened if any group has seen its entry.
    let seen = groups.iter().flat_map(|group| &group.deliveries).map(|delivery| delivery.element).collect();
    let mut report = Report::default();
    for group in &groups {
        report.findings.extend([group.entries(), group.takes(), group.untaken(), group.acks()].concat());
        match group.named("remaining").any(|op| op.ok().is_some()) {
            true => report.findings.extend(group.lost(&seen)),
            false => report.unknown = Some(format!("{} has no final read", group.name)),
        }
    }
    report
}

fn element(value: &Value) -> u64 {
    value["element"].as_u64().unwrap_or_default()
}

fn id(value: &Value) -> Option<(u64, u64)> {
    let (ms, sequence) = value["id"].as_str()?.split_once('-')?;
    ms.parse().ok().zip(sequence.parse().ok())
}

fn messages(value: &Value) -> &[Value] {
    value["messages"].as_array().map_or(&[], Vec::as_slice)
}

/// How many entries a take asks for.
fn count(take: &Op<'_>) -> usize {
    take.invoke.value["count"].as_u64().unwrap_or_default() as usize
}

fn precedes(earlier: &Op<'_>, later: &Op<'_>) -> bool {
    earlier.ok().is_some_and(|end| end.index < later.invoke.index)
}

fn has_removed(ack: &Op<'_>) -> bool {
    ack.ok().is_some_and(|end| end.value["removed"] == true)
}

impl<'a> Group<'a> {
    fn new(ops: &'a [Op<'a>], key: &str, name: &str) -> Self {
        let stream = ops.iter().filter(|op| op.invoke.value["key"] == key);
        let adds = stream.clone().filter(|op| op.invoke.f == "add").map(|op| (element(&op.invoke.value), op)).collect();
        let ops: Vec<_> = stream.filter(|op| op.invoke.value["group"] == name).collect();
        let mut deliveries = Vec::new();
        for (op, end) in ops.iter().filter_map(|op| Some((*op, op.ok()?))) {
            let delivery = |message| Delivery { element: element(message), id: id(message), ended: end.index, op };
            deliveries.extend(messages(&end.value).iter().map(delivery));
        }
        deliveries.sort_by_key(|delivery| delivery.ended);
        Self { name: format!("group {name} of {key}"), ops, adds, deliveries }
    }

    fn named(&self, f: &'static str) -> impl Iterator<Item = &'a Op<'a>> {
        self.ops.iter().copied().filter(move |op| op.invoke.f == f)
    }

    fn delivered_by(&self, f: &'static str) -> impl Iterator<Item = &Delivery<'a>> {
        self.deliveries.iter().filter(move |delivery| delivery.op.invoke.f == f)
    }

    fn finding(&self, name: &str, element: u64, what: &str, ops: &[&Op<'_>]) -> Finding {
        Finding::new(name, format!("{}: {element} {what}", self.name), ops.iter().flat_map(|op| indices(op)).collect())
    }

    /// Every entry comes from one add.
    fn entries(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut ids = BTreeMap::new();
        for &Delivery { element, id: got, ended, op } in &self.deliveries {
            match self.adds.get(&element).filter(|add| may_have_happened(add) && add.invoke.index < ended) {
                None => findings.push(self.finding("never-added", element, "was refused, or had not been sent", &[op])),
                Some(add) if got != *ids.entry(element).or_insert(add.ok().map_or(got, |end| id(&end.value))) => {
                    findings.push(self.finding("added-twice", element, "has two ids", &[add, op]));
                }
                Some(_) => {}
            }
        }
        findings
    }

    /// `>` delivers each entry once and in order, and falls short of its count only at the end of the stream.
    fn takes(&self) -> Vec<Finding> {
        let is_short = |take: &&Op<'_>| take.ok().is_some_and(|end| messages(&end.value).len() < count(take));
        let short: Vec<_> = self.named("take").filter(is_short).collect();
        let mut findings = Vec::new();
        let mut taken = BTreeMap::new();
        for (place, &Delivery { element, id, ended, op }) in self.deliveries.iter().enumerate() {
            if op.invoke.f != "take" {
                continue;
            }
            let before = self.deliveries[..place].iter().filter(|other| other.ended == ended || precedes(other.op, op));
            let newest = before.max_by_key(|other| other.id);
            let was_added = |take: &Op<'_>| self.adds.get(&element).is_some_and(|add| precedes(add, take));
            if let Some(first) = taken.insert(element, op) {
                findings.push(self.finding("duplicate", element, "was new twice", &[first, op]));
            } else if let Some(newest) = newest.filter(|newest| newest.id >= id) {
                findings.push(self.finding(
                    "reordered",
                    element,
                    "was new behind the group's last id",
                    &[newest.op, op],
                ));
            } else if let Some(take) = short.iter().find(|take| precedes(take, op) && was_added(take)) {
                findings.push(self.finding("falsely-empty", element, "was missed by a take", &[take, op]));
            }
        }
        findings
    }

    /// Only a take makes an entry pending: one that returned it, or one whose reply was lost.
    fn untaken(&self) -> Vec<Finding> {
        let mut explained: BTreeSet<_> = self.delivered_by("take").map(|delivery| delivery.element).collect();
        let unknown = self.named("take").filter(|take| take.kind() == Type::Info);
        let mut slots = unknown.flat_map(|take| std::iter::repeat_n(take.invoke.index, count(take))).peekable();
        let mut findings = Vec::new();
        for &Delivery { element, ended, op, .. } in &self.deliveries {
            if explained.insert(element) && slots.next_if(|sent| *sent < ended).is_none() {
                findings.push(self.finding("never-taken", element, "is pending, but no take returned it", &[op]));
            }
        }
        findings
    }

    /// Nothing returns after an acknowledgement, not even to another acknowledgement.
    fn acks(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut acks = BTreeMap::<u64, Vec<&Op<'_>>>::new();
        for ack in self.named("ack") {
            let element = element(&ack.invoke.value);
            let others = acks.entry(element).or_default();
            let first = others.iter().find(|other| has_removed(other) || precedes(other, ack));
            if let Some(first) = first.filter(|_| has_removed(ack)) {
                findings.push(self.finding("acknowledged-twice", element, "was still pending", &[first, ack]));
            }
            others.push(ack);
        }
        for &Delivery { element, op, .. } in &self.deliveries {
            if let Some(ack) = acks.get(&element).into_iter().flatten().find(|ack| precedes(ack, op)) {
                findings.push(self.finding("returned", element, "was delivered after its acknowledgement", &[ack, op]));
            }
        }
        findings
    }

    /// Every entry remains, unless an acknowledgement may have removed it.
    fn lost(&self, seen: &BTreeSet<u64>) -> Vec<Finding> {
        let removals = self.named("ack").filter(|ack| has_removed(ack) || ack.kind() == Type::Info);
        let remaining = self.delivered_by("remaining").map(|delivery| delivery.element);
        let found: BTreeSet<_> = removals.map(|ack| element(&ack.invoke.value)).chain(remaining).collect();
        let stored = self.adds.iter().filter(|(element, add)| add.ok().is_some() || seen.contains(element));
        let lost = stored.filter(|(element, _)| !found.contains(element));
        lost.map(|(element, add)| self.finding("lost", *element, "is neither acknowledged nor pending", &[add]))
            .collect()
    }
}
