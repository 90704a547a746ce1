//! Which keys one revert has handled, whichever process and range it ran with.
//!
//! Each key that the job writes or skips gets a marker, which lies beside it and lasts as long as its history. No two
//! commits share a timestamp, so a version is the job's own exactly if its marker has the same.

use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use drover_client::{Error, Interval, Timestamp};
use drover_types::revert_marker::{Form, RevertMarker, START_BYTES};
use futures::TryStreamExt;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{Cluster, Read};

pub struct Markers {
    job: Timestamp,
    /// The prefixes under which the job cannot write.
    refused: Vec<Bytes>,
    /// The form that this run writes, if it writes markers. Every run reads both.
    pub form: Option<Form>,
    /// Whether this run has read a marker.
    pub any_found: AtomicBool,
}

impl Markers {
    pub fn new(job: Timestamp, refused: Vec<Bytes>) -> Self {
        Self { job, refused, form: None, any_found: AtomicBool::new(false) }
    }

    /// The marker of a key.
    pub fn of(&self, key: &[u8], form: Form) -> Bytes {
        // The key that equals a prefix belongs to `default`, but every longer one to the keyspace.
        let length = key.len() - usize::from(self.refused.iter().any(|prefix| prefix == key));
        let (start, rest) = key.split_at(length.min(START_BYTES));
        RevertMarker::key(start, form, xxh3_64_with_seed(rest, self.job.raw()))
    }

    /// The form for a run over `range`. A job that began with listed markers keeps them, so that release 0.5 can still
    /// undo all of it.
    pub async fn choose_form(&self, cluster: &dyn Cluster, range: &Interval) -> Result<Form, Error> {
        if !cluster.hides_revert_markers(range).await? {
            return Ok(Form::Listed);
        }
        let mut pages = cluster.read(Read::new(range.clone(), cluster.now().await?, Some(self.job)));
        while let Some(page) = pages.try_next().await? {
            if page.iter().any(|row| self.may_have_listed(&row.key)) {
                return Ok(Form::Listed);
            }
        }
        Ok(Form::Hidden)
    }

    /// Whether `key` may be a listed marker of this job. That of a long key does not tell its job.
    fn may_have_listed(&self, key: &[u8]) -> bool {
        let marker = RevertMarker::parse(key).filter(|marker| marker.form == Form::Listed);
        marker.is_some_and(|marker| marker.start.len() == START_BYTES || self.of(marker.start, Form::Listed) == key)
    }
}
