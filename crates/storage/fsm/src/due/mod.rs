//! Tells a leader which records are due, without reading the others (`docs/internals/design/0043-idle-groups.md`).
//!
//! Records are stored by key. So the leader scans them once, and lists their names in memory by the time at which they
//! are due. Apply adds the records that it writes. The list is only a hint: apply validates each removal.

mod list;

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use drover_guards::{self as guards, Guard};
use drover_mvcc::{RecordKind, RecordPosition, RecordRow};
use drover_types::{Interval, Timestamp, TxnId, TxnRef};
use parking_lot::Mutex;

use self::list::List;
use crate::codec::entry::{Command, RecordName, TxnRecordName};
use crate::codec::outcome::OutcomeRecord;
use crate::codec::txn::{TxnMarker, TxnRecord, TxnState};
use crate::read::MAX_LISTED_KEY_BYTES;
use crate::{ApplyError, FsmHandle, ReadError, UnfinishedTxn};

/// The least memory for the lists of this process. A name takes about 60 bytes.
const MIN_BUDGET_BYTES: usize = 32 << 20;
static FREE_BYTES: AtomicUsize = AtomicUsize::new(MIN_BUDGET_BYTES);
/// Unfinished transactions are listed only briefly, and other records must not crowd them out.
static FREE_UNFINISHED_BYTES: AtomicUsize = AtomicUsize::new(MIN_BUDGET_BYTES);
/// The most records that one call reads or returns.
const PAGE_RECORDS: usize = 2_000;
/// A smaller page would cost more for its log entry than for its records.
const MIN_PAGE_RECORDS: usize = 200;
/// The number of pages that [`DueRecords::divide`] aims at.
const PAGES: usize = 100;

/// The records that a [`DueRecords`] finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordClass {
    /// Idempotency records, by their `not_after`.
    Idempotency,
    /// Markers and the records of finished transactions, by the transaction horizon that allows their removal.
    Finished,
    /// The records of committed transactions that may have locks in other groups, by their start.
    Unfinished,
}

impl RecordClass {
    fn new_list(self) -> List {
        List::new(if self == Self::Unfinished { &FREE_UNFINISHED_BYTES } else { &FREE_BYTES })
    }
}

/// Returns a record's class, and when it is due.
fn classify(row: &RecordRow) -> Result<(RecordClass, Timestamp), ApplyError> {
    // Apply removes only the records that the leader names, so a disabled guard must make them due here too.
    let are_kept = guards::on(Guard::TxnRecordsKept);
    Ok(match row.kind {
        RecordKind::Idempotency if !guards::on(Guard::RecordsKept) => (RecordClass::Idempotency, Timestamp::ZERO),
        RecordKind::Idempotency => (RecordClass::Idempotency, OutcomeRecord::decode(row.value.clone())?.not_after),
        RecordKind::TxnMarker | RecordKind::TxnOutcome if !are_kept => (RecordClass::Finished, Timestamp::ZERO),
        RecordKind::TxnMarker => (RecordClass::Finished, TxnMarker::decode(row.value.clone())?.start_ts),
        RecordKind::TxnOutcome => match TxnRecord::decode_kept(row.value.clone())? {
            (record, kept_until) if record.is_finished() => (RecordClass::Finished, record.start_ts.max(kept_until)),
            (record, _) => (RecordClass::Unfinished, record.start_ts),
        },
    })
}

/// Finds the due records of one class in one replica. Apply maintains its list until it is dropped.
#[derive(Debug)]
pub struct DueRecords {
    class: RecordClass,
    list: Arc<Mutex<List>>,
    /// Where the running scan continues.
    resume: Option<RecordPosition>,
    /// The size of a page of listed records.
    page_records: usize,
    reads: u64,
}

impl DueRecords {
    /// Starts with a scan.
    pub fn new(class: RecordClass) -> Self {
        Self { class, list: Arc::new(Mutex::new(class.new_list())), resume: None, page_records: PAGE_RECORDS, reads: 0 }
    }

    /// Lets the lists of this process take at least `bytes`.
    pub fn raise_budget(bytes: usize) {
        static BUDGET_BYTES: AtomicUsize = AtomicUsize::new(MIN_BUDGET_BYTES);
        FREE_BYTES.fetch_add(bytes.saturating_sub(BUDGET_BYTES.fetch_max(bytes, Relaxed)), Relaxed);
    }

    /// How many records it has read from the store.
    pub fn reads(&self) -> u64 {
        self.reads
    }

    /// Schedules a scan. The caller needs one if it could not handle a page.
    pub fn rescan(&self) {
        self.list.lock().scan_at = Timestamp::ZERO;
    }

    /// Divides the records that are due at `horizon` into small pages, because clients wait while apply removes one.
    /// Returns their number, or `None` if only a scan can tell.
    pub fn divide(&mut self, horizon: Timestamp) -> Option<usize> {
        let list = self.list.lock();
        let due = list.count_due(horizon);
        self.page_records = due.div_ceil(PAGES).clamp(MIN_PAGE_RECORDS, PAGE_RECORDS);
        (self.resume.is_none() && horizon < list.scan_at).then(|| due.div_ceil(self.page_records))
    }

    /// Whether there is another page at `horizon`. Call it before each page. It reads nothing from the store.
    pub fn has_page(&self, fsm: &FsmHandle, horizon: Timestamp) -> bool {
        fsm.shared.cell.due.subscribe(self);
        let list = self.list.lock();
        self.resume.is_some() || list.scan_at <= horizon || list.has_due(horizon)
    }

    /// Returns the command that removes the next page, unless that is empty. Blocks on the store.
    ///
    /// # Errors
    /// If the store fails or a record cannot be read.
    pub fn next_removal(&mut self, fsm: &FsmHandle, horizon: Timestamp) -> Result<Option<Command>, ReadError> {
        let mut page = self.next_page(fsm, horizon)?;
        let state = fsm.state();
        // A scan follows the end of a move, and finds these again.
        page.retain(|at| {
            let key = Interval::point(at.route_key.clone());
            state.owner_of(&key).is_some() && !state.moves.is_pinned(&key)
        });
        if page.is_empty() {
            return Ok(None);
        }
        if self.class == RecordClass::Idempotency {
            let names = page.into_iter().map(|at| RecordName { route_key: at.route_key, idempotency_key: at.name });
            return Ok(Some(Command::RemoveRecords(names.collect())));
        }
        let names = page.into_iter().map(|RecordPosition { route_key, kind, name }| {
            txn_id(&name).map(|id| TxnRecordName { id, route_key, marker: kind == RecordKind::TxnMarker })
        });
        Ok(Some(Command::RemoveTxnRecords(names.collect::<Result<_, _>>()?)))
    }

    /// Returns the transactions of the next page that are still unfinished. They are due again within a second. Blocks
    /// on the store.
    ///
    /// # Errors
    /// If the store fails or a record cannot be read.
    pub fn next_unfinished(&mut self, fsm: &FsmHandle, horizon: Timestamp) -> Result<Vec<UnfinishedTxn>, ReadError> {
        let page = self.next_page(fsm, horizon)?;
        let view = fsm.shared.cell.view();
        let mut found = Vec::new();
        let mut bytes = 0;
        for at in page {
            // A record may list all the keys of its transaction, so the rest wait for the next page.
            if bytes >= MAX_LISTED_KEY_BYTES {
                self.list.lock().push(Timestamp::ZERO, &at);
                continue;
            }
            let Some(owned) = view.state.owner_of(&Interval::point(at.route_key.clone())) else { continue };
            let Some(value) = view.snapshot.record(owned[0].shard, &at.route_key, at.kind, &at.name)? else { continue };
            self.reads += 1;
            bytes += value.len();
            let (TxnRecord { start_ts, state }, _) = TxnRecord::decode_kept(value)?;
            if let TxnState::Committed { attempt, commit_ts, remote, .. } = state
                && !remote.is_empty()
            {
                self.list.lock().push(horizon, &at);
                let txn = TxnRef { id: txn_id(&at.name)?, attempt };
                found.push(UnfinishedTxn { txn, start_ts, commit_ts, primary: at.route_key, remote });
            }
        }
        Ok(found)
    }

    fn next_page(&mut self, fsm: &FsmHandle, horizon: Timestamp) -> Result<Vec<RecordPosition>, ReadError> {
        if self.resume.is_none() {
            let mut list = self.list.lock();
            if horizon < list.scan_at {
                return Ok(list.take_due(horizon, self.page_records));
            }
            // Apply lists a record after it has written it, so the scan sees everything that this forgets.
            *list = self.class.new_list();
        }
        let from = self.resume.clone();
        let mut page = Vec::new();
        self.resume = fsm.each_record(from.as_ref(), PAGE_RECORDS as u64, &mut |row| {
            self.reads += 1;
            match classify(&row)? {
                (class, _) if class != self.class => {}
                (_, due) if due <= horizon => page.push(row.position()),
                (_, due) => self.list.lock().push(due, &row.position()),
            }
            Ok(())
        })?;
        Ok(page)
    }
}

fn txn_id(name: &[u8]) -> Result<TxnId, ApplyError> {
    name.try_into().map(TxnId).map_err(|_| ApplyError::Corrupt {
        what: "name of a transaction record",
        why: format!("it has {} bytes", name.len()),
    })
}

/// The lists that a replica's apply maintains. A follower has none.
#[derive(Default)]
pub(crate) struct DueLists(Mutex<Vec<(RecordClass, Weak<Mutex<List>>)>>);

impl DueLists {
    fn subscribe(&self, due: &DueRecords) {
        let mut lists = self.0.lock();
        if !lists.iter().any(|(_, list)| std::ptr::eq(list.as_ptr(), Arc::as_ptr(&due.list))) {
            lists.push((due.class, Arc::downgrade(&due.list)));
            due.rescan();
        }
    }

    /// Lists the records that a batch has written.
    pub fn written(&self, rows: impl Iterator<Item = RecordRow>) {
        let mut lists = self.0.lock();
        lists.retain(|(_, list)| list.strong_count() > 0);
        if lists.is_empty() {
            return;
        }
        // Only an imported record can be unreadable. The scan at the end of its move reports it.
        for ((class, due), row) in rows.filter_map(|row| Some((classify(&row).ok()?, row))) {
            let at = RecordPosition { route_key: row.route_key, kind: row.kind, name: row.name };
            for list in lists.iter().filter(|(of, _)| *of == class).filter_map(|(_, list)| list.upgrade()) {
                list.lock().push(due, &at);
            }
        }
    }

    /// Schedules scans, because records have arrived in files or are no longer pinned.
    pub fn rescan(&self) {
        for list in self.0.lock().iter().filter_map(|(_, list)| list.upgrade()) {
            list.lock().scan_at = Timestamp::ZERO;
        }
    }
}
