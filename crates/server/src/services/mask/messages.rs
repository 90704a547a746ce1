//! Lists the fields of each management response that can contain keys, and masks them.

use bytes::Bytes;
use drover_report::hidden::{error_without_keys, log_line_without_keys, without_keys};
use drover_types::{End, Interval};
use drover_wire::proto::v1;
use drover_wire::proto::v1::advance_merge_response::State;

use super::{HasKeys, Mask};

/// Replaces a key that is no route key.
const HIDDEN_KEY: Bytes = Bytes::from_static(b"\0hidden");
/// The audit events that name keys. The others name only settings, such as the prefix of a grant.
const ACTIONS_WITH_KEYS: [&str; 6] = ["split-range", "merge-routes", "start-job", "job", "delete-range", "revert"];

/// Lists the fields of each message that are route keys, texts that may quote keys, or messages with either.
macro_rules! fields {
    ($($message:ident: $($field:ident),+;)+) => {$(
        impl HasKeys for v1::$message {
            fn hide(&mut self, mask: &Mask) {
                $(self.$field.hide(mask);)+
            }
        }
    )+};
}

fields! {
    Route: start, end;
    Ownership: start, end;
    GetRouteOwnershipResponse: route, ownership;
    SplitRangeResponse: left, right;

    SplitJob: start, end, failure;
    SplitJobFailure: why;
    SplitJobProgress: waits_for;
    SplitJobStatus: job, progress;
    ListSplitJobsResponse: jobs;
    ChangeSplitJobResponse: job;
    StartSplitMigrationResponse: job, plan;

    GetStatusResponse: nodes;
    GetNodeStatusResponse: node;
    NodeStatus: replicas;
    ReplicaStatus: error, damage, statistics;
    GroupStatistics: routes;
    RouteStatistics: start, end, load_split, costly_split, size_split, tail_split, hot_key, load_quantiles;
    HotKey: key, split;
    SplitPoint: key;
    CompareDigestsResponse: digests;
    ReplicaDigest: error;

    BalancePlan: actions, blocked;
    PlannedAction: action, reason;
    BlockedAction: reason;
    Explanation: lines;

    KeyspacesStatus: keyspaces, standby;
    Tries: last_error;
    ListPreparedResponse: transactions;
    ListAuditEventsResponse: events;
    CollectDiagnosticsResponse: nodes;
}

impl HasKeys for v1::Standby {
    fn hide(&mut self, _: &Mask) {
        if !self.failure.is_empty() {
            self.failure = "its log has the reason, which only a user who may read all keys can see here".to_owned();
        }
    }
}

impl HasKeys for Bytes {
    fn hide(&mut self, mask: &Mask) {
        *self = mask.key(self);
    }
}

impl HasKeys for String {
    fn hide(&mut self, _: &Mask) {
        *self = without_keys(self);
    }
}

impl<T: HasKeys> HasKeys for Option<T> {
    fn hide(&mut self, mask: &Mask) {
        self.iter_mut().for_each(|one| one.hide(mask));
    }
}

impl<T: HasKeys> HasKeys for Vec<T> {
    fn hide(&mut self, mask: &Mask) {
        self.iter_mut().for_each(|one| one.hide(mask));
    }
}

impl HasKeys for v1::MovePlan {
    fn hide(&mut self, mask: &Mask) {
        // Exact counts of ever smaller ranges would spell out any key.
        let range = Interval::new(self.start.clone(), self.end.clone().map_or(End::Unbounded, End::Key));
        self.keys = self.keys.filter(|_| range.is_ok_and(|range| mask.permissions.keys.readable.covers(&range)));
        self.start.hide(mask);
        self.end.hide(mask);
        self.refusal.iter_mut().for_each(|refusal| refusal.message = error_without_keys(&refusal.message));
    }
}

impl HasKeys for v1::AdvanceMergeResponse {
    fn hide(&mut self, mask: &Mask) {
        match &mut self.state {
            Some(State::Moving(job)) => job.hide(mask),
            Some(State::Waiting(why)) => why.hide(mask),
            Some(State::Merged(route)) => route.hide(mask),
            None => {}
        }
    }
}

impl HasKeys for v1::Keyspace {
    fn hide(&mut self, mask: &Mask) {
        if !mask.permissions.keys.of(drover_types::KeyspaceId(self.id)).read.covers(&Interval::all()) {
            self.cursor.clear();
        }
        self.tries.hide(mask);
    }
}

impl HasKeys for v1::PreparedTxn {
    fn hide(&mut self, mask: &Mask) {
        for key in self.keys.iter_mut().chain([&mut self.primary]) {
            if !mask.reads(self.keyspace_id, key) {
                *key = HIDDEN_KEY;
            }
        }
    }
}

impl HasKeys for v1::AuditEvent {
    fn hide(&mut self, mask: &Mask) {
        if ACTIONS_WITH_KEYS.contains(&self.action.as_str()) {
            self.subject.hide(mask);
            self.details.hide(mask);
        }
    }
}

impl HasKeys for v1::NodeDiagnostics {
    fn hide(&mut self, _: &Mask) {
        self.warnings = self.warnings.lines().map(|line| log_line_without_keys(line) + "\n").collect();
    }
}

/// Only its error can name a key.
impl HasKeys for v1::TxnState {
    fn hide(&mut self, _: &Mask) {}
}

/// The merge service masks the boundary itself, because the client sends it back and the service must resolve it.
impl HasKeys for v1::MergePlan {
    fn hide(&mut self, _: &Mask) {}
}
