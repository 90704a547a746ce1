//! The cluster's `notify-keyspace-events`, and each node's copy of it.
//!
//! The row `00 00 n` of database 0 has the [`Flags`] in 2 big-endian bytes, and the epoch in 8.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use drover_front::{Operation, Privilege};
use drover_kit::adapter::{Job, Purpose, Store, Txn};
use futures::FutureExt;
use futures::future::join_all;
use tokio::sync::{Mutex, Notify, OnceCell, watch};
use tokio::time::timeout;

use super::timers::{self, Timers};
use crate::peers::{self, Question};
use crate::{Client, Node, Result, server};

const ROW: Bytes = Bytes::from_static(b"\0\0n");
/// The flags, from the lowest bit up. `A` stands for those in [`ALL`].
const LETTERS: &str = "g$lshzxetdnKE";
const ALL: u16 = (1 << 10) - 1;
/// How often a node reads the row, in case it has missed a change. Each read wakes an idle group.
const POLL_INTERVAL: Duration = Duration::from_secs(300);
/// How long a node's first write waits for the row. Keys in other groups must stay writable while its group is down.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Flags(u16);

impl Flags {
    pub fn parse(text: &[u8]) -> Result<Self, &'static str> {
        text.iter().try_fold(Self(0), |Self(bits), letter| match (*letter, LETTERS.find(char::from(*letter))) {
            (_, Some(bit)) => Ok(Self(bits | (1 << bit))),
            (b'A', _) => Ok(Self(bits | ALL)),
            (b'm', _) => Err("Drover does not support key-miss events, which would turn reads into writes"),
            _ => Err("Invalid event class character. Use 'Ag$lshzxeKEtdn'."),
        })
    }

    pub fn text(self) -> String {
        let (all, rest) = if self.0 & ALL == ALL { (Some('A'), Self(self.0 & !ALL)) } else { (None, self) };
        all.into_iter().chain(LETTERS.chars().filter(|letter| rest.has(*letter))).collect()
    }

    pub(super) fn has(self, letter: char) -> bool {
        LETTERS.find(letter).is_some_and(|bit| self.0 & (1 << bit) != 0)
    }

    /// Whether they select both a class and a channel.
    fn are_active(self) -> bool {
        self.0 != 0 && (self.0 & ALL != 0 || self.has('n')) && (self.has('K') || self.has('E'))
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Setting {
    pub flags: Flags,
    /// The timestamp at which `expired` was last turned on or off. The timers of earlier epochs are stale.
    pub epoch: u64,
}

impl Setting {
    /// `None` unless `expired` is on.
    pub fn timers(self) -> Option<Timers> {
        (self.flags.are_active() && self.flags.has('x')).then_some(Timers(self))
    }

    fn decode(mut value: Bytes) -> Option<Self> {
        Some(Self { flags: Flags(value.try_get_u16().ok()?), epoch: value.try_get_u64().ok()? })
    }
}

/// A node's copy of the setting.
#[derive(Default)]
pub(crate) struct Notifications {
    setting: watch::Sender<Setting>,
    /// Keeps an earlier read from overwriting a later one.
    reading: Mutex<()>,
    first_read: OnceCell<()>,
    /// Causes a read, as after lost contact with a peer, which may have changed the setting.
    pub may_be_stale: Notify,
}

impl Notifications {
    pub fn cached(&self) -> Setting {
        *self.setting.borrow()
    }

    /// The setting, unless notifications are off. A node that has just started reads the row first.
    pub async fn active(&self, node: &Node) -> Option<Setting> {
        let log = |_| tracing::info!("cannot read notify-keyspace-events yet; writes send no events until then");
        let read = || Box::pin(async { timeout(FIRST_READ_TIMEOUT, self.reload(node)).await.map_or_else(log, drop) });
        self.first_read.get_or_init(read).await;
        Some(self.cached()).filter(|setting| setting.flags.are_active())
    }

    pub async fn reload(&self, node: &Node) -> Result<Setting> {
        let store = node.databases.first().await?;
        let _reading = self.reading.lock().await;
        let row = store.get(&store.attachment().background(), ROW).await?;
        let setting = row.and_then(|row| Setting::decode(row.value)).unwrap_or_default();
        self.setting.send_if_modified(|known| std::mem::replace(known, setting) != setting);
        let _ = self.first_read.set(());
        Ok(setting)
    }

    /// Sets the flags on every node that responds. Only a change needs a privilege.
    pub async fn set(&self, client: &Client, flags: Flags) -> Result<()> {
        let node = &client.node;
        let store = client.node.databases.first().await?;
        if self.reload(node).await?.flags == flags {
            return Ok(());
        }
        server::require(client, Operation::new("CONFIG SET notify-keyspace-events", &[Privilege::Operate])).await?;
        client.session()?.audit_setting("config-set", format!("notify-keyspace-events {:?}", flags.text())).await?;
        let job = Job::from_fn(Vec::new(), vec![ROW], move |txn| Box::pin(write(txn, flags)));
        store.run_one(&store.attachment().background(), job).await?;
        let nodes = node.host.peers().into_iter().chain([node.config.node.id]);
        let asked: Vec<_> = nodes.map(|id| peers::ask::<bool>(node, id, Question::ReloadNotifications(()))).collect();
        join_all(asked).await;
        Ok(())
    }

    /// Polls the row. Never returns.
    pub async fn run(&self, node: &Node) {
        loop {
            let pause = if self.reload(node).await.is_ok() { POLL_INTERVAL } else { timers::RETRY };
            let _ = timeout(pause, self.may_be_stale.notified()).await;
        }
    }

    /// Runs the timers of one database. Never returns.
    pub async fn serve(&self, store: &Arc<Store>) {
        self.may_be_stale.notify_one();
        let mut settings = self.setting.subscribe();
        loop {
            let setting = *settings.borrow_and_update();
            tokio::select! {
                () = Timers(setting).run(store).then(|()| std::future::pending::<()>()), if setting.epoch > 0 => {}
                _ = settings.changed() => {}
            }
        }
    }
}

async fn write(txn: &mut Txn, flags: Flags) -> drover_kit::adapter::Result<()> {
    let old = txn.get(&ROW).await?.and_then(|row| Setting::decode(row.value)).unwrap_or_default();
    let keeps_timers = old.timers().is_some() == Setting { flags, ..old }.timers().is_some();
    let epoch = if keeps_timers { old.epoch } else { txn.now().raw() };
    txn.admit_as(Purpose::Frees);
    txn.put(ROW, [&flags.0.to_be_bytes()[..], &epoch.to_be_bytes()].concat().into(), None)
}
