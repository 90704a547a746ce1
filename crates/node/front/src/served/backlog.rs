//! Publishes the backlogs that a protocol samples in the background.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_types::Error;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::Attachment;

const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(120);
/// A pause is this many times as long as the last sample took.
const PAUSE_FACTOR: u32 = 10;
const TIMEOUT: Duration = Duration::from_secs(30);

/// One sample of a keyspace's queues.
#[derive(Debug, Default)]
pub struct Backlogs {
    /// Each queue's depth, and the age of its oldest message in milliseconds if that is known.
    pub queues: BTreeMap<String, (u64, Option<u64>)>,
    /// Whether a failure or a limit left queues out.
    pub is_incomplete: bool,
}

/// Owns the series of a keyspace's queues, and removes them when it is dropped.
pub struct BacklogReporter {
    attachment: Attachment,
    keyspace: String,
    published: Backlogs,
    pause: Duration,
}

impl BacklogReporter {
    /// Returns `None` if the keyspace was dropped.
    pub fn new(attachment: &Attachment) -> Option<Self> {
        let routes = attachment.front().coordinator().routes().current();
        let keyspace = routes.keyspaces().get(attachment.id().0)?.name.clone();
        Some(Self { attachment: attachment.clone(), keyspace, published: Backlogs::default(), pause: MIN_PAUSE })
    }

    /// Waits until a sample is due, takes it and replaces the series. A failure removes them.
    pub async fn report(&mut self, sample: BoxFuture<'_, Result<Backlogs, Error>>) {
        sleep(self.pause).await;
        let started = Instant::now();
        let (backlogs, pause) = match timeout(TIMEOUT, sample).await {
            Ok(Ok(backlogs)) => (backlogs, started.elapsed() * PAUSE_FACTOR),
            failure => {
                tracing::debug!(?failure, keyspace = self.keyspace, "failed to sample the backlogs");
                (Backlogs { is_incomplete: true, ..Backlogs::default() }, started.elapsed())
            }
        };
        self.pause = pause.clamp(MIN_PAUSE, MAX_PAUSE);
        self.publish(Some(backlogs));
    }

    fn publish(&mut self, backlogs: Option<Backlogs>) {
        let metrics = &self.attachment.front().metrics().queues;
        metrics.set_incomplete(&self.keyspace, backlogs.as_ref().map(|backlogs| backlogs.is_incomplete));
        let previous = std::mem::replace(&mut self.published, backlogs.unwrap_or_default());
        for name in previous.queues.keys().chain(self.published.queues.keys()) {
            let (depth, age_ms) = self.published.queues.get(name).copied().unzip();
            metrics.set(&self.keyspace, name, depth, age_ms.flatten());
        }
    }
}

impl Drop for BacklogReporter {
    fn drop(&mut self) {
        self.publish(None);
    }
}
