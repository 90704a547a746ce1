//! The environment of a data command: its transaction, and a few facts about its connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::Session;
use drover_kit::adapter::Txn;

use crate::commands::stream::Read;
use crate::notify::Event;
use crate::redeliver::Claim;
use crate::tracking::Observer;
use crate::{Node, Reply, Result};

/// What a data command may know of its connection.
#[derive(Clone, Default)]
pub(crate) struct Context {
    /// `None` only in unit tests.
    pub node: Option<Arc<Node>>,
    /// The client's unbound session. `None` only in unit tests.
    pub session: Option<Session>,
    /// The number of the client's database. `None` on the executor of a forwarded command.
    pub database: Option<u8>,
    pub resp3: bool,
    /// Set if the command is a pop that records its elements.
    pub claim: Option<Arc<Claim>>,
    /// Set if the client may cache keys.
    pub observer: Option<Arc<Observer>>,
}

impl Context {
    pub fn user(&self) -> &Session {
        self.session.as_ref().expect("a job has a session")
    }
}

/// One database, as a transaction sees it.
pub(crate) struct Db<'a> {
    pub txn: &'a mut Txn,
    pub context: &'a Context,
    /// Whether replies have the shapes of RESP3. A script chooses for itself.
    pub resp3: bool,
    /// The name of the running command, in lower case.
    pub command: &'static str,
    /// Whether the running command may write. It only decides what to prefetch.
    pub is_write: bool,
    /// Set by a blocking command that found nothing.
    pub blocked: Option<Blocked>,
    /// What the running command has [noted](Db::note), if keyspace notifications are on.
    pub events: Option<Vec<Event>>,
}

/// What a blocking command waits for.
#[derive(Debug, Clone)]
pub(crate) struct Blocked {
    pub names: Vec<Bytes>,
    /// `None` waits forever.
    pub timeout: Option<Duration>,
    /// The positions of an `XREAD`.
    pub read: Option<Read>,
}

impl<'a> Db<'a> {
    pub fn new(txn: &'a mut Txn, context: &'a Context) -> Self {
        Self { txn, context, resp3: context.resp3, command: "", is_write: false, blocked: None, events: None }
    }

    /// The time of the snapshot, in Unix milliseconds.
    pub fn now_ms(&self) -> i64 {
        self.txn.now().physical().unix_ms().cast_signed()
    }

    /// Asks to run again when one of the keys changes. `MULTI` and scripts cannot wait, and get `reply`.
    pub fn block(&mut self, names: &[Bytes], timeout: Option<Duration>, reply: Reply) -> Result<Reply> {
        self.blocked = Some(Blocked { names: names.to_vec(), timeout, read: None });
        Ok(reply)
    }

    /// An array of pairs, which is flat in RESP2.
    pub fn pairs(&self, pairs: impl IntoIterator<Item = (impl Into<Reply>, impl Into<Reply>)>) -> Reply {
        let pairs = pairs.into_iter().map(|(first, second)| -> [Reply; 2] { [first.into(), second.into()] });
        if self.resp3 { Reply::array(pairs.map(Reply::array)) } else { Reply::array(pairs.flatten()) }
    }
}
