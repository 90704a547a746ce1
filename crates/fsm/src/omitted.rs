//! Loads the commands that the log left out of the entries for apply.
//!
//! openraft holds 2,048 committed entries or more in memory while apply lags, whatever their size. A replica's log
//! therefore gives it large entries with an empty command, and apply reads each of those when its turn comes.

use std::io;

use drover_rafttypes::{Entry, Payload, TypeConfig};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::storage::RaftLogReader;

/// Reads the entry at an index. The result is empty if the log has none.
type ReadEntry = Box<dyn Fn(u64) -> BoxFuture<'static, io::Result<Vec<Entry>>> + Send + Sync>;

/// The log that has the omitted commands. By default there is none, and entries arrive whole.
#[derive(Default)]
pub(crate) struct OmittedCommands(Option<ReadEntry>);

impl OmittedCommands {
    pub fn in_log(log: impl RaftLogReader<TypeConfig> + Clone) -> Self {
        Self(Some(Box::new(move |index| {
            let mut log = log.clone();
            async move { log.try_get_log_entries(index..=index).await }.boxed()
        })))
    }

    /// Returns `entry` with its command.
    pub async fn restore(&self, entry: Entry) -> io::Result<Entry> {
        let is_omitted = matches!(&entry.payload, Payload::Normal(command) if command.0.is_empty());
        let Some(read) = self.0.as_ref().filter(|_| is_omitted) else { return Ok(entry) };
        let whole = read(entry.log_id.index).await?.pop().filter(|whole| whole.log_id == entry.log_id);
        whole.ok_or_else(|| io::Error::other(format!("the log lacks committed entry {}", entry.log_id)))
    }
}
