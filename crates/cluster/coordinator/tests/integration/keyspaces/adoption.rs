//! A fixture whose adoption advances only when the test says so, and builders for requests.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use drover_catalog::keyspace::{Keyspace, KeyspaceCommand, KeyspaceEvent};
use drover_catalog::{CatalogCommandKind, RouteMap};
use drover_coordinator::op::{self, Op};
use drover_coordinator::{Answer, Coordinator, Repeat};
use drover_types::{
    ChangesQuery, Error, Expectation, Interval, KeyMapping, KeyspaceId, KeyspaceStep, Marker, ScanLimits, Timestamp,
    Update, WriteKind,
};
use drover_wire::{GroupOp, IdempotencyKey, ReadOptions, Request, ScanPageRequest, WriteOptions};

use crate::support::{Fixture, Native, soon};

pub const DEFAULT: KeyspaceId = KeyspaceId::DEFAULT;
/// Starts as an alias of the prefix.
pub const APP: KeyspaceId = KeyspaceId(1);
/// Has no prefix.
pub const OTHER: KeyspaceId = KeyspaceId(2);

pub fn marker() -> Marker {
    Marker::new([7; 16])
}

pub fn join(prefix: &[u8], key: &[u8]) -> Bytes {
    [prefix, key].concat().into()
}

pub struct Adoption {
    fixture: Fixture,
    pub prefix: Bytes,
    /// The map before the first keyspace.
    pub first_map: Arc<RouteMap>,
}

impl Deref for Adoption {
    type Target = Fixture;

    fn deref(&self) -> &Fixture {
        &self.fixture
    }
}

impl Adoption {
    /// The primary is in the right group.
    pub async fn new(prefix: &'static str) -> Self {
        let fixture = Fixture::new().await.with_catalog().await;
        let this = Self { first_map: fixture.coordinator.routes().current(), fixture, prefix: prefix.into() };
        for (name, prefix) in [("app", Some(this.prefix.clone())), ("other", None)] {
            this.command(KeyspaceCommand::Create { name: name.into(), prefix, adopt: None }).await;
        }
        let bytes = Bytes::copy_from_slice(marker().as_bytes());
        this.command(KeyspaceCommand::DrawMarker { marker: bytes.clone() }).await;
        this.require_version(marker().interval()).await;
        this.command(KeyspaceCommand::MarkerReserved { marker: bytes }).await;
        this
    }

    pub fn routes(&self) -> Arc<RouteMap> {
        self.coordinator.routes().current()
    }

    pub fn app(&self) -> Keyspace {
        self.routes().keyspaces().get(APP.0).unwrap().clone()
    }

    pub async fn command(&self, command: KeyspaceCommand) {
        self.change_catalog(CatalogCommandKind::Keyspace(command)).await;
    }

    pub async fn advance(&self, event: KeyspaceEvent) {
        self.command(KeyspaceCommand::Advance { id: APP.0, version: self.app().version, event }).await;
    }

    pub async fn split(&self, key: Bytes) {
        let expected_version = self.routes().version();
        let route = self.routes().route_of(&key).id;
        self.change_catalog(CatalogCommandKind::SplitRange { expected_version, route, key }).await;
    }

    pub async fn pause(&self) {
        self.command(KeyspaceCommand::Adopt { name: "app".into(), max_pause_ms: None, max_bytes_per_second: None })
            .await;
        self.advance(KeyspaceEvent::Pause).await;
        self.require_version(Interval::under(&self.prefix)).await;
    }

    pub async fn switch(&self) {
        self.advance(KeyspaceEvent::Switch { at: self.clock.issue(1), is_empty: false }).await;
    }

    pub async fn pause_and_switch(&self) {
        self.unlocked().await;
        self.pause().await;
        self.switch().await;
    }

    /// Copies the first `percent` of the fallback's versions, which can end within a key.
    pub async fn copy(&self, percent: usize) {
        let query = ChangesQuery::new(Interval::under(&self.prefix), Timestamp::ZERO, self.now().await);
        let page = self.call(&self.prefix, op::read::changes(query).routed_by(self.routes().version())).await;
        let mut rows = page.changes;
        let mapping = KeyMapping::new(self.prefix.clone(), marker().prefix_of(APP));
        rows.truncate((rows.len() * percent).div_ceil(100));
        rows.iter_mut().for_each(|row| row.key = mapping.route_key(&row.key));
        self.step(marker().as_bytes(), KeyspaceStep::Backfill(rows)).await;
    }

    pub async fn complete(&self) {
        self.advance(KeyspaceEvent::RecordsBounded(Timestamp::MAX)).await;
        self.copy(100).await;
        self.advance(KeyspaceEvent::Copied { from: None, to: None, rows: 0 }).await;
        self.advance(KeyspaceEvent::Verified).await;
        self.require_version(Interval::under(&self.prefix)).await;
        self.require_version(marker().interval()).await;
        self.step(&self.prefix, KeyspaceStep::Purge(Interval::under(&self.prefix))).await;
        self.advance(KeyspaceEvent::Purged).await;
    }

    pub async fn set_legacy(&self, refuse: bool) {
        self.command(KeyspaceCommand::SetLegacy { name: "app".into(), refuse }).await;
        self.require_version(marker().interval()).await;
        self.clock.advance(std::time::Duration::ZERO);
        self.advance(KeyspaceEvent::LegacyEnforced(self.clock.issue(1))).await;
    }

    pub async fn drop_app(&self) {
        self.command(KeyspaceCommand::Drop { name: "app".into() }).await;
        self.require_version(Interval::under(&self.prefix)).await;
        self.require_version(marker().interval()).await;
        self.step(marker().as_bytes(), KeyspaceStep::Purge(Interval::prefix(marker().prefix_of(APP)))).await;
        self.advance(KeyspaceEvent::Removed(Timestamp::MAX)).await;
    }

    pub async fn run(&self, keyspace: KeyspaceId, request: Request) -> Result<Answer, Error> {
        run(&self.coordinator, keyspace, request).await
    }

    pub async fn value(&self, keyspace: KeyspaceId, key: &'static str) -> Option<Bytes> {
        let Ok(Answer::Get { version, .. }) = self.run(keyspace, get(key)).await else { panic!() };
        version.map(|version| version.value)
    }

    pub async fn require_version(&self, interval: Interval) {
        self.step(interval.start(), KeyspaceStep::RequireVersion(interval.clone())).await;
    }

    async fn step(&self, key: &[u8], step: KeyspaceStep) {
        self.call(key, op::group::keyspace_step(step, self.routes().version())).await;
    }

    async fn call<R>(&self, key: &[u8], op: Op<GroupOp, R>) -> R {
        self.coordinator.dispatcher().send(self.coordinator.group_of(key), op, Repeat::Read, soon()).await.unwrap()
    }
}

pub async fn run(node: &Arc<Coordinator>, keyspace: KeyspaceId, request: Request) -> Result<Answer, Error> {
    node.handle(request.in_keyspace(keyspace), soon()).await
}

pub fn get(key: impl Into<Bytes>) -> Request {
    Request::Get { key: key.into(), options: ReadOptions::default() }
}

pub fn put(key: impl Into<Bytes>, value: &'static str) -> Request {
    let kind = WriteKind::Put { key: key.into(), value: value.into(), ttl_ms: None };
    Request::Write { kind, options: WriteOptions::default() }
}

pub fn swap(key: &'static str, expect: Expectation, value: impl Into<Bytes>) -> Request {
    let update = Update::Put { value: value.into(), ttl_ms: None };
    Request::Write { kind: WriteKind::CompareAndSet { key: key.into(), expect, update }, options: once() }
}

/// Options with a new idempotency key.
pub fn once() -> WriteOptions {
    let key = rand::random::<[u8; 16]>().to_vec().into();
    WriteOptions { idempotency: Some(IdempotencyKey { key, not_after: Some(Timestamp::MAX) }), timeout_ms: None }
}

pub fn scan(interval: Interval) -> ScanPageRequest {
    let limits = ScanLimits::default();
    let options = ReadOptions::default();
    ScanPageRequest {
        interval,
        reverse: false,
        keys_only: false,
        count_only: false,
        limits,
        cursor: None,
        options,
        prefixes_only: false,
    }
}

/// Runs every batch of a range delete, and returns the number of deleted keys.
pub async fn delete_all(node: &Arc<Coordinator>, keyspace: KeyspaceId) -> u64 {
    let mut total = 0;
    let mut cursor = None;
    loop {
        let request = Request::DeleteRange { interval: Interval::all(), cursor, options: once() };
        let Answer::RangeDeleted { deleted, cursor: next, .. } = run(node, keyspace, request).await.unwrap() else {
            panic!()
        };
        total += deleted;
        cursor = next;
        if cursor.is_none() {
            return total;
        }
    }
}
