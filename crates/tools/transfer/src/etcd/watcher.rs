//! etcd's changes in order, from a watch that is resumed whenever it breaks.
//!
//! Each revision of etcd changes a key, and the watch covers all keys. So the events alone show how far it has come.

use std::collections::VecDeque;

use drover_etcdtypes::pb;
use tonic::{Status, Streaming};

use super::member::{Member, PAGE_BYTES, is_temporary};
use crate::error::{Error, Result};
use crate::retry::retry;

/// The memory of a change besides its key and value.
const CHANGE_BYTES: usize = 256;

pub struct Watcher<'a> {
    source: &'a Member,
    watch: Option<Streaming<pb::WatchResponse>>,
    /// The newest revision that has arrived whole.
    received: i64,
    pending: VecDeque<pb::KeyValue>,
}

impl<'a> Watcher<'a> {
    pub fn after(source: &'a Member, revision: i64) -> Self {
        Self { source, watch: None, received: revision, pending: VecDeque::new() }
    }

    /// Returns the next changes up to the revision `until`, if any are left. A deletion has version zero. A revision may
    /// be split among calls, and its first part may be repeated.
    pub async fn next(&mut self, until: i64) -> Result<Option<Vec<pb::KeyValue>>> {
        let mut bytes = 0;
        while self.received < until && bytes < PAGE_BYTES {
            let response = retry(is_temporary, async || self.receive().await).await;
            let response = response.map_err(|status| self.source.error(status))?;
            if response.compact_revision > 0 {
                return Err(Error::Compacted);
            }
            for kv in response.events.into_iter().filter_map(|event| event.kv) {
                bytes += kv.key.len() + kv.value.len() + CHANGE_BYTES;
                self.received = kv.mod_revision - i64::from(response.fragment);
                self.pending.push_back(kv);
            }
        }
        let due = self.pending.partition_point(|kv| kv.mod_revision <= until);
        Ok((due > 0).then(|| self.pending.drain(..due).collect()))
    }

    /// Returns a response with events or a compaction. An error drops the watch.
    async fn receive(&mut self) -> Result<pb::WatchResponse, Status> {
        let mut watch = match self.watch.take() {
            Some(watch) => watch,
            None => self.source.watch(self.received + 1).await?,
        };
        while let Some(response) = self.source.timed(watch.message()).await? {
            if response.compact_revision > 0 || !response.events.is_empty() {
                self.watch = Some(watch);
                return Ok(response);
            }
            if response.canceled {
                return Err(Status::cancelled(format!("it cancelled the watch: {}", response.cancel_reason)));
            }
        }
        Err(Status::unavailable("it ended the watch"))
    }
}
