//! Joins the fragments of a transaction, and knows where a watch resumes.

use drover_guards::{self as guards, Guard};
use drover_types::{Error, Timestamp};

use super::{WatchBatch, WatchEvent};
use crate::Class;
use crate::drive::malformed;

#[derive(Debug)]
pub(super) struct Cursor {
    /// Zero until a node has chosen the start.
    resolved_ts: Timestamp,
    /// The events above `resolved_ts`.
    fragment: Vec<WatchEvent>,
}

impl Cursor {
    pub(super) fn new(after: Option<Timestamp>) -> Self {
        Self { resolved_ts: after.unwrap_or_default(), fragment: Vec::new() }
    }

    pub(super) fn resolved_ts(&self) -> Timestamp {
        self.resolved_ts
    }

    /// Returns the start of the next subscription, which sends an unfinished timestamp again from its first event.
    pub(super) fn rewind(&mut self) -> Timestamp {
        if guards::on(Guard::ResumeDropsFragment) {
            self.fragment = Vec::new();
        }
        self.resolved_ts
    }

    /// Adds a response, and returns the events that it resolves. Fails if the response is out of order.
    pub(super) fn advance(
        &mut self,
        events: impl IntoIterator<Item = WatchEvent>,
        resolved_ts: Timestamp,
    ) -> Result<WatchBatch, Error> {
        if resolved_ts < self.resolved_ts || resolved_ts == Timestamp::ZERO {
            return Err(malformed(Class::Read, "a resolved timestamp below the watch's position"));
        }
        for event in events {
            let precedes = |last: &WatchEvent| (last.timestamp, &last.key) < (event.timestamp, &event.key);
            if event.timestamp <= self.resolved_ts || !self.fragment.last().is_none_or(precedes) {
                return Err(malformed(Class::Read, "a watch event twice or out of order"));
            }
            self.fragment.push(event);
        }
        self.resolved_ts = resolved_ts;
        let events = match self.fragment.partition_point(|event| event.timestamp <= resolved_ts) {
            0 => Vec::new(),
            resolved => {
                let rest = self.fragment.split_off(resolved);
                std::mem::replace(&mut self.fragment, rest)
            }
        };
        Ok(WatchBatch { events, resolved_ts, position: None })
    }
}
