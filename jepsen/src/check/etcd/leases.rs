//! Checks the `lease` workload, which grants each id once and never deletes a key itself.
//!
//! A lease has ended by the time that it is revoked, is reported missing, or loses a key. Every acknowledged renewal
//! precedes that, and counts from when it was sent, so a slow machine causes no finding.

use std::collections::{BTreeMap, BTreeSet};

use drover_checkers::history::{Op, indices, may_have_happened};
use drover_checkers::{Finding, Report};

use super::Arrival;
use crate::check::watch::Change;

const SECOND_NS: u64 = 1_000_000_000;

/// What is known of one lease.
#[derive(Default)]
struct Lease<'a> {
    ops: Vec<&'a Op<'a>>,
    deletions: Vec<Arrival<'a>>,
}

pub(super) fn check(ops: &[Op<'_>], events: &[Arrival<'_>], counts: &mut BTreeMap<String, u64>) -> Report {
    let mut report = Report::default();
    let mut leases = BTreeMap::<i64, Lease<'_>>::new();
    let mut last = BTreeMap::new();
    for (id, op) in ops.iter().filter_map(|op| Some((op.invoke.value["lease"].as_i64()?, op))) {
        leases.entry(id).or_default().ops.push(op);
    }
    for event @ (_, Change { version, previous }) in
        events.iter().filter(|(_, change)| change.version.key.contains("/lease/"))
    {
        last.insert(&version.key, version);
        if version.value.is_none() {
            let id = previous.as_ref().and_then(|previous| previous.etcd).map_or(0, |old| old.lease);
            leases.entry(id).or_default().deletions.push(*event);
        }
    }
    for (_, change) in leases.remove(&0).unwrap_or_default().deletions {
        report.findings.push(Finding::new("deleted-without-lease", format!("{change:?}"), Vec::new()));
    }
    // The run ends after all leases have expired.
    for version in last.values().filter(|version| version.etcd.is_some_and(|row| row.lease != 0)) {
        report.findings.push(Finding::new("outlived-lease", format!("{version:?} is left"), Vec::new()));
    }
    for (id, lease) in &leases {
        report.findings.extend(lease.check(*id));
        if let Some((time, _)) = lease.deletions.first() {
            let how = if lease.may_be_revoked_by(*time) { "revoked" } else { "expired" };
            *counts.entry(format!("{how} with keys")).or_default() += 1;
        }
    }
    if !leases.is_empty() && !counts.contains_key("expired with keys") {
        report.unknown = Some("no lease expired with keys".to_owned());
    }
    report
}

impl Lease<'_> {
    fn check(&self, id: i64) -> Option<Finding> {
        let finding = |name, what: String| {
            Some(Finding::new(name, format!("lease {id} {what}"), self.ops.iter().flat_map(|op| indices(op)).collect()))
        };
        let commits: BTreeSet<u64> = self.deletions.iter().map(|(_, change)| change.version.ts).collect();
        if commits.len() > 1 {
            return finding("split-revocation", format!("lost its keys at {commits:?}"));
        }
        let grant = self.ops.iter().find(|op| op.invoke.f == "grant" && may_have_happened(op));
        let Some(ttl) = grant.and_then(|grant| grant.invoke.value["ttl"].as_u64()) else {
            return self.answered(true).next().and_then(|_| finding("never-granted", "exists".to_owned()));
        };
        let ended = self.ended_by()?;
        if let Some((op, _)) = self.answered(true).find(|(op, _)| op.invoke.time > ended) {
            return finding("revived", format!("had ended at {ended} ns, but event {} found it", op.invoke.index));
        }
        let renewals = self.answered(true).map(|(op, _)| op).filter(|op| op.invoke.f == "keep-alive");
        let promised = renewals.chain(grant.copied()).map(|op| op.invoke.time).max()? + ttl * SECOND_NS;
        if ended < promised && !self.may_be_revoked_by(ended) {
            return finding("early-expiry", format!("had ended at {ended} ns, but was valid until {promised} ns"));
        }
        None
    }

    /// The operations that did or did not find the lease, and when they returned.
    fn answered(&self, found: bool) -> impl Iterator<Item = (&Op<'_>, u64)> {
        self.ops
            .iter()
            .filter_map(move |op| op.ok().filter(|end| end.value["found"] == found).map(|end| (*op, end.time)))
    }

    fn ended_by(&self) -> Option<u64> {
        // Before this, a missing lease may be one that is yet to be granted.
        let existed = self.answered(true).map(|(_, time)| time).min().unwrap_or(u64::MAX);
        let missing = self.answered(false).filter(|(op, _)| op.invoke.time > existed);
        let revoked = self.answered(true).filter(|(op, _)| op.invoke.f == "revoke");
        missing.chain(revoked).map(|(_, time)| time).chain(self.deletions.iter().map(|(time, _)| *time)).min()
    }

    fn may_be_revoked_by(&self, time: u64) -> bool {
        let mut revocations = self.ops.iter().filter(|op| op.invoke.f == "revoke" && op.invoke.time < time);
        revocations.any(|op| may_have_happened(op) && op.ok().is_none_or(|end| end.value["found"] == true))
    }
}
