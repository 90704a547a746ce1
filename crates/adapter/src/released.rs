//! The interface of release 0.4, kept so that programs written against it still work. Each type wraps the one of the same
//! name in [`crate::node`], and returns the released error.

use std::mem::{swap, take};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::{Answer, Attachment, Request, Session};
use drover_hlc::Timestamp;
use drover_keys::Interval;
use drover_kv::{Error, Limits};
use drover_wire::Released;
use futures::TryFutureExt;
use futures::future::BoxFuture;

use crate::{Done, Layout, Row, Savepoint, node};

pub type Result<T> = std::result::Result<T, Error>;

/// Declares methods that call those of the wrapped value. `try` and `async` ones return a [`Result`].
macro_rules! delegate {
    ($($form:ident fn $name:ident $parameters:tt -> $output:ty;)*) => { $(delegate!(@$form $name $parameters $output);)* };
    (@plain $name:ident ($this:ident: $receiver:ty $(, $argument:ident: $type:ty)*) $output:ty) => {
        pub fn $name($this: $receiver $(, $argument: $type)*) -> $output { $this.0.$name($($argument),*) }
    };
    (@try $name:ident ($this:ident: $receiver:ty $(, $argument:ident: $type:ty)*) $output:ty) => {
        pub fn $name($this: $receiver $(, $argument: $type)*) -> Result<$output> { Ok($this.0.$name($($argument),*)?) }
    };
    (@async $name:ident ($this:ident: $receiver:ty $(, $argument:ident: $type:ty)*) $output:ty) => {
        pub async fn $name($this: $receiver $(, $argument: $type)*) -> Result<$output> {
            Ok($this.0.$name($($argument),*).await?)
        }
    };
}

pub trait Command<T>: Send + Sync + 'static {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<T>>;
}

impl<T, F> Command<T> for F
where
    F: for<'a> Fn(&'a mut Txn) -> BoxFuture<'a, Result<T>> + Send + Sync + 'static,
{
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<T>> {
        self(txn)
    }
}

/// A released command in the node's form.
struct Adapted<C>(C);

/// The node's transaction while a released command has it. It returns to its owner even if the command is cancelled.
struct Borrowed<'a> {
    txn: Txn,
    owner: &'a mut node::Txn,
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        swap(&mut self.txn.0, self.owner);
    }
}

impl<T, C: Command<T>> node::Command<T> for Adapted<C> {
    fn run<'a>(&'a self, owner: &'a mut node::Txn) -> BoxFuture<'a, node::Result<T>> {
        Box::pin(async move {
            let mut borrowed = Borrowed { txn: Txn(take(owner)), owner };
            Ok(self.0.run(&mut borrowed.txn).await?)
        })
    }
}

pub struct Job<T>(node::Job<T>);

impl<T> Job<T> {
    pub fn new(reads: Vec<Bytes>, writes: Vec<Bytes>, command: impl Command<T>) -> Self {
        Self(node::Job::new(reads, writes, Adapted(command)))
    }

    pub fn from_fn<F>(reads: Vec<Bytes>, writes: Vec<Bytes>, command: F) -> Self
    where
        F: for<'a> Fn(&'a mut Txn) -> BoxFuture<'a, Result<T>> + Send + Sync + 'static,
    {
        Self::new(reads, writes, command)
    }
}

pub struct Waiting<T>(node::Waiting<T>);

impl<T> Waiting<T> {
    pub async fn until(self, stop: impl Future<Output = ()>) -> Result<Option<Done<T>>> {
        Ok(self.0.until(stop).await?)
    }
}

pub struct Store(Arc<node::Store>);

impl Store {
    delegate! {
        plain fn attachment(self: &Self) -> &Attachment;
        async fn get(self: &Self, session: &Session, key: Bytes) -> Option<Row>;
        async fn put(self: &Self, session: &Session, key: Bytes, value: Bytes, ttl_ms: Option<u64>) -> ();
        async fn try_put(
            self: &Self, session: &Session, key: Bytes, value: Bytes, expire_at: Option<Timestamp>, not_after: Timestamp
        ) -> bool;
    }

    pub fn new(attachment: Attachment) -> Arc<Self> {
        Arc::new(Self(node::Store::new(attachment)))
    }

    /// The wrapped store.
    pub fn node(&self) -> Arc<node::Store> {
        Arc::clone(&self.0)
    }

    pub async fn run<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        jobs: Vec<Job<T>>,
    ) -> Vec<Result<Done<T>>> {
        let results = self.0.run(session, jobs.into_iter().map(|job| job.0).collect()).await;
        results.into_iter().map(|result| result.map_err(Error::from)).collect()
    }

    pub async fn run_one<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        job: Job<T>,
    ) -> Result<Done<T>> {
        Ok(self.0.run_one(session, job.0).await?)
    }

    pub fn execute<'a>(
        &self,
        session: &'a Session,
        request: Request,
        timeout: Option<Duration>,
    ) -> BoxFuture<'a, Result<Answer>> {
        let answer = self.0.execute(session, request.into_node(), timeout);
        Box::pin(async { Ok(Answer::from_node(answer.await?)?) })
    }

    pub fn sweep<'a>(&'a self, layout: &'a dyn Layout) -> BoxFuture<'a, ()> {
        self.0.sweep(layout)
    }

    pub fn wait<T: Send + Sync + 'static>(
        self: &Arc<Self>,
        session: &Session,
        rows: Vec<Bytes>,
        after: Timestamp,
        class: Option<u8>,
        command: impl Command<Option<T>>,
    ) -> Result<Waiting<T>> {
        Ok(Waiting(self.0.wait(session, rows, after, class, Adapted(command))?))
    }
}

#[derive(Default)]
pub struct Txn(node::Txn);

impl Txn {
    delegate! {
        plain fn advance(self: &mut Self, now: Timestamp) -> ();
        plain fn now(self: &Self) -> Timestamp;
        plain fn limits(self: &Self) -> &Limits;
        plain fn has_writes(self: &Self) -> bool;
        plain fn unique_id(self: &mut Self) -> [u8; 20];
        plain fn assume_empty(self: &mut Self, range: Interval) -> ();
        plain fn discard(self: &mut Self, range: Interval) -> ();
        plain fn savepoint(self: &mut Self) -> Savepoint;
        plain fn release(self: &mut Self, savepoint: Savepoint) -> ();
        plain fn rollback(self: &mut Self, savepoint: Savepoint) -> ();
        try fn commit_by(self: &mut Self, not_after: Timestamp) -> ();
        try fn validate_range(self: &mut Self, range: Interval) -> ();
        try fn put(self: &mut Self, key: Bytes, value: Bytes, expire_at: Option<Timestamp>) -> ();
        try fn put_for(self: &mut Self, key: Bytes, value: Bytes, ttl_ms: u64) -> ();
        try fn delete(self: &mut Self, key: Bytes) -> ();
        try fn hold(self: &mut Self, bytes: usize) -> ();
        async fn check(self: &Self, reads: &[Interval], writes: &[Interval]) -> ();
        async fn get(self: &mut Self, key: &Bytes) -> Option<Row>;
        async fn get_many(self: &mut Self, keys: &[Bytes]) -> Vec<Option<Row>>;
        async fn peek(self: &mut Self, key: &Bytes) -> Option<Row>;
        async fn changed_since(self: &mut Self, key: &Bytes, since: Timestamp) -> bool;
        async fn scan(self: &mut Self, range: Interval, reverse: bool, limit: usize) -> Vec<(Bytes, Row)>;
        async fn page(self: &mut Self, range: Interval, reverse: bool, limit: usize)
            -> (Vec<(Bytes, Row)>, Option<Interval>);
        async fn keys(self: &mut Self, range: Interval, limit: usize) -> Vec<Bytes>;
        async fn count(self: &mut Self, range: Interval) -> u64;
        async fn walk(
            self: &mut Self, range: Interval, reverse: bool, expected_rows: usize,
            visit: impl FnMut(&Bytes, &Row) -> ControlFlow<(), usize> + Send
        ) -> ();
    }

    pub fn empty(now: Timestamp) -> Self {
        Self(node::Txn::empty(now))
    }

    pub fn peek_many<'a>(&'a mut self, keys: &'a [Bytes]) -> BoxFuture<'a, Result<Vec<Option<Row>>>> {
        Box::pin(self.0.peek_many(keys).err_into())
    }
}
