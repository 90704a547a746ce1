//! What a protocol keeps in memory for one attachment.

use std::time::Duration;

use drover_types::Error;
use parking_lot::Mutex;

use super::{Attachment, ServedKeyspace};

/// The time between attempts to create a keyspace.
const CREATE_INTERVAL: Duration = Duration::from_millis(500);

/// Creates one `T` for each attachment of a keyspace, so that no cache or task outlives an import or a restore.
pub struct PerAttachment<T> {
    keyspace: ServedKeyspace,
    open: Box<dyn Fn(Attachment) -> T + Send + Sync>,
    kept: Mutex<Option<(Attachment, T)>>,
}

impl<T: Clone> PerAttachment<T> {
    /// `open` runs under a lock, so it must not use the returned value.
    pub fn new(keyspace: ServedKeyspace, open: impl Fn(Attachment) -> T + Send + Sync + 'static) -> Self {
        Self { keyspace, open: Box::new(open), kept: Mutex::default() }
    }

    /// The keyspace.
    pub fn keyspace(&self) -> &ServedKeyspace {
        &self.keyspace
    }

    /// The state that is already open, if its attachment lasts.
    pub fn cached(&self) -> Option<T> {
        let kept = self.kept.lock();
        kept.as_ref().filter(|(attachment, _)| !attachment.has_ended()).map(|(_, state)| state.clone())
    }

    /// The state of [`ServedKeyspace::known`].
    pub fn known(&self) -> Option<T> {
        self.keyspace.known().map(|attachment| self.keep(attachment).1)
    }

    /// The state of [`ServedKeyspace::get_or_create`], which creates the keyspace if the name is free.
    ///
    /// # Errors
    /// As that method.
    pub async fn current(&self, timeout: Option<Duration>) -> Result<T, Error> {
        match self.cached() {
            Some(state) => Ok(state),
            None => Ok(self.keep(self.keyspace.get_or_create(timeout).await?).1),
        }
    }

    /// The state of [`ServedKeyspace::get`], which creates nothing.
    ///
    /// # Errors
    /// As that method.
    pub async fn existing(&self, timeout: Option<Duration>) -> Result<Option<T>, Error> {
        match self.cached() {
            Some(state) => Ok(Some(state)),
            None => Ok(self.keyspace.get(timeout).await?.map(|attachment| self.keep(attachment).1)),
        }
    }

    /// Runs `task` once for each attachment, and drops it when that ends. Never returns.
    pub async fn follow<F: Future<Output = ()>>(&self, task: impl Fn(T) -> F) {
        loop {
            let (attachment, state) = self.keep(self.keyspace.attached().await);
            tokio::select! {
                () = attachment.ended() => {}
                () = task(state) => attachment.ended().await,
            }
        }
    }

    /// Like [`PerAttachment::follow`], and creates the keyspace whenever its name is free.
    pub async fn maintain<F: Future<Output = ()>>(&self, task: impl Fn(T) -> F) {
        let create = async {
            loop {
                match self.keyspace.get_or_create(None).await {
                    Ok(attachment) => attachment.ended().await,
                    Err(error) => tracing::debug!(%error, keyspace = self.keyspace.name, "the keyspace is not served"),
                }
                tokio::time::sleep(CREATE_INTERVAL).await;
            }
        };
        tokio::join!(create, self.follow(task));
    }

    /// Makes concurrent callers share one state.
    fn keep(&self, attachment: Attachment) -> (Attachment, T) {
        let mut kept = self.kept.lock();
        kept.take_if(|(attachment, _)| attachment.has_ended());
        kept.get_or_insert_with(|| (attachment.clone(), (self.open)(attachment))).clone()
    }
}
