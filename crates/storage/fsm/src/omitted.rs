//! Loads the commands that the log left out of the entries for apply.
//!
//! openraft holds 2,048 committed entries or more in memory while apply lags, whatever their size. A replica's log
//! therefore gives it large entries with an empty command, and apply reads each of those when its turn comes.

use std::collections::VecDeque;
use std::io;

use drover_rafttypes::{Entry, LogId, Payload, Responder, TypeConfig};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use openraft::storage::RaftLogReader;

/// The most entries in one read. Neighbours share a block on disk, and the log limits the bytes.
const READ_ENTRIES: u64 = 64;

/// Reads some entries, starting at an index.
type ReadFrom = Box<dyn Fn(u64) -> BoxFuture<'static, io::Result<Vec<Entry>>> + Send + Sync>;
type Committed = io::Result<(Entry, Option<Responder>)>;

/// The log that has the omitted commands. By default there is none, and entries arrive whole.
#[derive(Default)]
pub(crate) struct OmittedCommands(Option<ReadFrom>);

impl OmittedCommands {
    pub fn in_log(log: impl RaftLogReader<TypeConfig> + Clone) -> Self {
        Self(Some(Box::new(move |index| {
            let mut log = log.clone();
            async move { log.limited_get_log_entries(index, index + READ_ENTRIES).await }.boxed()
        })))
    }

    /// Returns `entries` with their commands.
    pub fn restore(
        &self,
        entries: impl Stream<Item = Committed> + Unpin + Send,
    ) -> impl Stream<Item = Committed> + Send {
        let whole = stream::try_unfold((entries, VecDeque::new()), move |(mut entries, mut loaded)| async move {
            let Some((mut entry, responder)) = entries.try_next().await? else { return Ok(None) };
            if let (Some(read), Payload::Normal(command)) = (&self.0, &entry.payload)
                && command.0.is_empty()
            {
                entry = load(read, &mut loaded, entry.log_id).await?;
            }
            Ok(Some(((entry, responder), (entries, loaded))))
        });
        whole.fuse()
    }
}

/// Takes an entry from `loaded`, which holds the rest of the last read, or else from the log.
async fn load(read: &ReadFrom, loaded: &mut VecDeque<Entry>, id: LogId) -> io::Result<Entry> {
    loaded.retain(|entry| entry.log_id.index >= id.index);
    if loaded.is_empty() {
        *loaded = read(id.index).await?.into();
    }
    let entry = loaded.pop_front().filter(|entry| entry.log_id == id);
    entry.ok_or_else(|| io::Error::other(format!("the log lacks committed entry {id}")))
}
