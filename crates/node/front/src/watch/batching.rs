//! Decides which events go into one update.
//!
//! The size of a transaction that spans several pages is unknown until it is read. A watch that must send it whole
//! reserves a guess. If that is too small, it frees everything and reads the transaction again with a larger one, so it
//! never waits for memory while it holds some.

use std::time::Duration;

use drover_coordinator::watch::Watcher;
use drover_types::watch::Event;
use drover_types::{Error, Reason};

use super::Create;

/// An update holds this much by default, or one larger event or transaction.
pub(super) const UPDATE_BYTES: usize = 30 << 10;
/// The largest transaction that is sent whole, with its previous values.
const MAX_TRANSACTION_BYTES: usize = 64 << 20;
/// The ratio of a guess to the part of the transaction that has been seen.
const GROWTH: usize = 4;
/// How long a watch keeps its reservation while it waits for the next page of a transaction.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Batching {
    whole_transactions: bool,
    update_bytes: usize,
    /// A lower bound on the size of the next transaction.
    seen_bytes: usize,
}

fn size(events: &[Event]) -> usize {
    events.iter().map(Event::bytes).sum()
}

impl Batching {
    pub(super) fn new(&Create { whole_transactions, update_bytes, .. }: &Create) -> Self {
        Self { whole_transactions, update_bytes, seen_bytes: 0 }
    }

    /// The watcher's events, in runs that an update must not split.
    fn units<'a>(&self, watcher: &'a Watcher) -> impl Iterator<Item = &'a [Event]> + use<'a> {
        let whole = self.whole_transactions;
        let events = if whole { watcher.whole_events() } else { watcher.events() };
        events.chunk_by(move |a, b| whole && a.position.ts == b.position.ts)
    }

    /// The number and size of the first events that fit into `max_bytes`. The last unit may overdraw the credit.
    fn fitting(&self, watcher: &Watcher, credit: usize, max_bytes: usize) -> (usize, usize) {
        let mut count = 0;
        let mut bytes = 0;
        for unit in self.units(watcher) {
            let with_unit = bytes + size(unit);
            if bytes >= credit || with_unit > max_bytes {
                break;
            }
            count += unit.len();
            bytes = with_unit;
        }
        (count, bytes)
    }

    pub(super) fn bytes_to_reserve(&self, watcher: &Watcher, credit: usize) -> usize {
        match self.units(watcher).next() {
            Some(first) => self.fitting(watcher, credit, size(first).max(self.update_bytes)).1,
            None if credit == 0 || watcher.events().is_empty() => 0,
            None => (size(watcher.events()).max(self.seen_bytes) * GROWTH).clamp(UPDATE_BYTES, MAX_TRANSACTION_BYTES),
        }
    }

    /// Consumes the events of the next update, which may be none.
    pub(super) async fn take(
        &mut self,
        watcher: &mut Watcher,
        credit: usize,
        reserved: usize,
    ) -> Result<Vec<Event>, Error> {
        let events = match self.fitting(watcher, credit, reserved) {
            (0, _) if self.whole_transactions && reserved > 0 => Box::pin(self.gather(watcher, reserved)).await?,
            (count, _) => {
                let events = watcher.events()[..count].to_vec();
                watcher.consume(count);
                events
            }
        };
        if !events.is_empty() {
            self.seen_bytes = 0;
        }
        Ok(events)
    }

    /// Consumes all pages of the next transaction, or nothing.
    async fn gather(&mut self, watcher: &mut Watcher, reserved: usize) -> Result<Vec<Event>, Error> {
        let mut events = Vec::new();
        let mut bytes = 0;
        let Some(ts) = watcher.events().first().map(|event| event.position.ts) else { return Ok(events) };
        watcher.want(ts);
        loop {
            let part = &watcher.events()[..watcher.events().partition_point(|event| event.position.ts == ts)];
            bytes += size(part);
            if bytes > reserved {
                break;
            }
            events.extend_from_slice(part);
            watcher.consume(part.len());
            if watcher.resolved() >= ts {
                return Ok(events);
            }
            let Ok(advanced) = tokio::time::timeout(PAGE_TIMEOUT, watcher.read_more()).await else { break };
            advanced?;
        }
        if bytes > MAX_TRANSACTION_BYTES {
            let message = format!(
                "one transaction has over {} MiB of events, which do not fit into a response; none of them was sent; \
                 watch a smaller range, or without previous values",
                MAX_TRANSACTION_BYTES >> 20
            );
            return Err(Error::definite(Reason::BatchTooLarge, message));
        }
        self.seen_bytes = self.seen_bytes.max(bytes);
        watcher.rewind();
        Ok(Vec::new())
    }
}
