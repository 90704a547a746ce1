//! Decides whether a Celery worker still had its last task when its connection ended.
//!
//! If Kombu fails to [store](super::celery) a task, it drops the task and closes cleanly, just as it does when it shuts
//! down. A missing tag proves nothing, because a consumer with `no_ack` stores none. So every node reports what it has
//! seen since the pop:
//!
//! | some node | the task |
//! |---|---|
//! | has stored its tag | is delivered, however the connection ended |
//! | has failed a command, refused a connection or restarted, or does not answer | returns |
//! | has stored the connection's previous task | returns: this worker stores its tasks, so the store got lost on its way |
//! | none of these | is delivered if the connection closed cleanly |
//!
//! Nodes report ages instead of times, so no clock needs to be right.

use bytes::Bytes;
use drover_types::NodeId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use prost::Message;
use tokio::time::Instant;

use super::celery::{Tag, tag_of};
use crate::peers::{self, Question};
use crate::{Node, Reply};

/// The question about a task.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Tags {
    #[prost(bytes, tag = "1")]
    pub tag: Vec<u8>,
    /// That of the connection's previous task from the same list, or empty.
    #[prost(bytes, tag = "2")]
    pub previous: Vec<u8>,
}

/// A node's answer. Each field says how many microseconds ago something last happened there.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Report {
    #[prost(uint64, optional, tag = "1")]
    stored_us: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    previous_stored_us: Option<u64>,
    /// Anything that may have made a store fail. The default, zero, stands for a failure that lasts.
    #[prost(uint64, tag = "3")]
    failed_us: u64,
}

pub(crate) fn age_us(at: Instant) -> u64 {
    at.elapsed().as_micros() as u64
}

impl Report {
    pub fn of(node: &Node, Tags { tag, previous }: &Tags) -> Self {
        let tags = &node.redelivery.stored_tags;
        let is_failing = node.contact.is_suspect() || node.clients.open().len() >= node.host.max_clients();
        let failed_at = node.redelivery.last_failure();
        let failed_at = tags.attempted_at(tag).map_or(failed_at, |at| at.max(failed_at));
        Self {
            stored_us: tags.stored_at(tag).map(age_us),
            previous_stored_us: tags.stored_at(previous).map(age_us),
            failed_us: if is_failing { 0 } else { age_us(failed_at) },
        }
    }
}

/// How many microseconds ago the pops were. A report is made at some time between its question and its arrival, so
/// each comparison uses the end at which it loses no task.
#[derive(Clone, Copy)]
struct Ages {
    at_question_us: u64,
    at_arrival_us: u64,
    previous_at_question_us: u64,
}

/// What the reports so far have shown.
#[derive(Default)]
struct Evidence {
    is_stored: bool,
    has_failure: bool,
    /// Some node has stored the tag, but perhaps before the pop. A task that was restored to its queue keeps its tag.
    may_be_stored: bool,
    is_previous_stored: bool,
}

impl Evidence {
    fn add(&mut self, report: Report, ages: Ages) {
        self.is_stored |= report.stored_us.is_some_and(|us| us < ages.at_question_us);
        self.has_failure |= report.failed_us <= ages.at_arrival_us;
        self.may_be_stored |= report.stored_us.is_some();
        self.is_previous_stored |= report.previous_stored_us.is_some_and(|us| us < ages.previous_at_question_us);
    }

    fn is_delivered(&self, has_closed_cleanly: bool) -> bool {
        let is_store_missing = self.is_previous_stored && !self.may_be_stored;
        self.is_stored || (has_closed_cleanly && !self.has_failure && !is_store_missing)
    }
}

#[derive(Clone)]
pub(super) struct Task {
    list: Bytes,
    tag: Tag,
    popped_at: Instant,
}

impl Task {
    /// The task in the reply of a `BRPOP`, if it has one.
    pub fn of(reply: &Reply) -> Option<Self> {
        let Reply::Array(items) = reply else { return None };
        let [Reply::Bulk(list), Reply::Bulk(message)] = &items[..] else { return None };
        let tag = tag_of(message)?;
        // A slice would keep the connection's buffer in memory.
        Some(Self { list: Bytes::copy_from_slice(list), tag, popped_at: Instant::now() })
    }

    /// Asks all nodes. Unless they `have_reports`, they know only their tags, and so only a stored task is delivered.
    pub async fn is_delivered(
        &self,
        node: &Node,
        previous: Option<&Task>,
        has_closed_cleanly: bool,
        have_reports: bool,
    ) -> bool {
        let previous = previous.filter(|previous| previous.list == self.list);
        let tags = Tags { tag: self.tag.into(), previous: previous.map(|task| task.tag.into()).unwrap_or_default() };
        let at_question_us = age_us(self.popped_at);
        let previous_at_question_us = previous.map_or(0, |task| age_us(task.popped_at));
        let nodes = [node.config.node.id].into_iter().chain(node.host.peers());
        let mut reports = FuturesUnordered::from_iter(nodes.map(|peer| ask(node, peer, &tags, have_reports)));
        let mut evidence = Evidence::default();
        while !evidence.is_stored
            && let Some(report) = reports.next().await
        {
            let ages = Ages { at_question_us, at_arrival_us: age_us(self.popped_at), previous_at_question_us };
            if let Some(report) = report {
                evidence.add(report, ages);
            }
        }
        evidence.is_delivered(has_closed_cleanly)
    }
}

/// Returns `None` for a node without a Redis port, and a lasting failure for one that does not answer.
async fn ask(node: &Node, peer: NodeId, tags: &Tags, has_reports: bool) -> Option<Report> {
    if !has_reports {
        let stored_us = peers::ask(node, peer, Question::StoredTag(tags.tag.clone())).await.ok().flatten();
        return Some(Report { stored_us, ..Report::default() });
    }
    match peers::ask(node, peer, Question::Task(tags.clone())).await {
        Ok(Some(report)) => Some(report),
        // A node that is starting or stopping gives the same answer as one without the port, but refuses clients.
        Ok(None) => match node.host.advertised().await {
            Ok(serving) if serving.iter().all(|(id, _)| *id != peer) => None,
            _ => Some(Report::default()),
        },
        Err(_) => Some(Report::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_without_a_stored_tag_returns_only_after_a_failure() {
        let ages = Ages { at_question_us: 100, at_arrival_us: 110, previous_at_question_us: 200 };
        let healthy = Report { failed_us: 111, ..Report::default() };
        let unreachable = Report::default();
        let stored = |us| Report { stored_us: Some(us), ..healthy };
        let previous_stored = |us| Report { previous_stored_us: Some(us), ..healthy };
        // The results are those after a clean close, and after a reset.
        for (case, reports, expected) in [
            ("a consumer that stores nothing", [healthy, healthy], [true, false]),
            ("a failure since the pop", [healthy, Report { failed_us: 105, ..healthy }], [false, false]),
            ("a node that does not answer", [healthy, unreachable], [false, false]),
            ("a stored task", [unreachable, stored(99)], [true, true]),
            ("the store of an earlier delivery", [unreachable, stored(100)], [false, false]),
            ("a store that reached no node", [healthy, previous_stored(199)], [false, false]),
            ("a previous task that another consumer stored", [healthy, previous_stored(200)], [true, false]),
            ("a store that a slow question makes look old", [stored(105), previous_stored(199)], [true, false]),
        ] {
            let mut evidence = Evidence::default();
            reports.into_iter().for_each(|report| evidence.add(report, ages));
            assert_eq!([evidence.is_delivered(true), evidence.is_delivered(false)], expected, "{case}");
        }
    }

    #[test]
    fn a_report_has_these_bytes() {
        let report = Report { stored_us: Some(0), previous_stored_us: Some(2), failed_us: 3 };
        assert_eq!(report.encode_to_vec(), b"\x08\0\x10\x02\x18\x03");
    }
}
