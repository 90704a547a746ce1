//! The steps that change where keys are served. Each first makes the groups refuse older maps, and only then relies on
//! what they hold.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::keyspace::{DriverStep, Keyspace, KeyspaceCommand, KeyspaceEvent, KeyspaceRecord};
use drover_catalog::lineage::LineageCommand;
use drover_catalog::standby::{StandbyCommand, StandbyStep};
use drover_catalog::{Catalog, CatalogCommandKind};
use drover_guards::{self as guards, Guard, Place};
use drover_raftgroup::reached;
use drover_types::{ChangesQuery, Error, Interval, KeyspaceStep, Marker, Reason, Timestamp};

use super::Driver;
use super::requests::{Requests, Subject, unexpected};

impl Driver<'_> {
    pub(super) async fn reserve_marker(&self, catalog: &Catalog) -> Result<(), Error> {
        if let Some(marker) = catalog.keyspace_registry().and_then(|registry| registry.marker.clone()) {
            let requests = Requests { driver: self, subject: Subject::Marker(marker.clone()) };
            let interval = Interval::prefix(marker.clone());
            requests.log(&interval, KeyspaceStep::RequireVersion).await?;
            requests.drain(&interval, Timestamp::MAX).await?;
            let now = self.fresh_timestamp().await?;
            if requests.is_empty(ChangesQuery::new(interval, now, now)).await? {
                reached(Place::KeyspaceReserved).await;
                return self.command(KeyspaceCommand::MarkerReserved { marker }).await;
            }
        }
        let marker = Bytes::copy_from_slice(Marker::new(rand::random()).as_bytes());
        self.command(KeyspaceCommand::DrawMarker { marker }).await
    }

    /// Ends the writes of everyone but the follower that has just claimed the standby. A stop has no follower.
    pub(super) async fn fence_standby(&self, catalog: &Catalog) -> Result<(), Error> {
        let Some(fence) = catalog.fence() else { return Ok(()) };
        let version = catalog.standby().map_or(0, |standby| standby.version);
        let requests = Requests { driver: self, subject: Subject::Standby(fence) };
        requests.log(&Interval::all(), KeyspaceStep::RequireVersion).await?;
        // An earlier transaction may still commit the keys that it has locked.
        requests.drain(&Interval::all(), Timestamp::MAX).await?;
        let enforced = StandbyCommand { epoch: fence.epoch, version, step: StandbyStep::Enforced };
        self.propose(CatalogCommandKind::Standby(enforced)).await
    }

    /// Ends the reads and watches at the timestamps that a restore or a promotion has made meaningless. No stale node can
    /// have given a watch a cursor at or above the new oldest snapshot.
    pub(super) async fn enforce_breaks(&self, catalog: &Catalog) -> Result<(), Error> {
        let Some(version) = catalog.routes().map(|map| map.version()) else { return Ok(()) };
        Requests { driver: self, subject: Subject::Breaks }.log(&Interval::all(), KeyspaceStep::RequireVersion).await?;
        let enforced = LineageCommand::Enforced { version, at: self.fresh_timestamp().await? };
        self.propose(CatalogCommandKind::Lineage(enforced)).await
    }

    pub(super) async fn bootstrap(&self) -> Result<(), Error> {
        reached(Place::KeyspaceBootstrap).await;
        self.command(KeyspaceCommand::CompleteBootstrap).await
    }
}

/// One observation of a keyspace, and the steps that can follow from it.
pub(super) struct Steps<'a> {
    pub(super) driver: &'a Driver<'a>,
    pub(super) requests: Requests<'a>,
    pub(super) record: &'a KeyspaceRecord,
    pub(super) primary: Interval,
}

impl<'a> Steps<'a> {
    pub(super) fn new(driver: &'a Driver<'a>, catalog: &'a Catalog, id: u32) -> Option<Self> {
        let record = catalog.keyspace(id)?;
        let primary = catalog.routes()?.keyspaces().primary(id)?;
        let requests = Requests { driver, subject: Subject::Keyspace { id, version: record.keyspace.version } };
        Some(Self { driver, requests, record, primary })
    }

    /// Takes the next step, which begins at `now`.
    pub(super) async fn take(&self, now: Instant) -> Result<(), Error> {
        let Some(step) = self.record.next_step() else { return Ok(()) };
        let event = match step {
            DriverStep::Pause => {
                // An abandoned lock or an unavailable group would use up the pause.
                self.requests.drain(&self.fallback()?, self.driver.fresh_timestamp().await?).await?;
                self.later_history_start().await?.map_or(KeyspaceEvent::Pause, KeyspaceEvent::HistoryStarts)
            }
            DriverStep::Switch => self.switch(now).await?,
            DriverStep::BoundRecords => KeyspaceEvent::RecordsBounded(self.bound_records(self.fallback()?).await?),
            DriverStep::Copy => return self.copy().await,
            DriverStep::Verify => self.verify().await?,
            DriverStep::Purge => self.purge(&self.fallback()?).await.map(|()| KeyspaceEvent::Purged)?,
            DriverStep::EnforceLegacy => {
                self.refuse_old_maps().await?;
                if self.record.keyspace.served.is_some() {
                    // A transaction of the previous writers may still commit the keys that it has locked.
                    self.requests.drain(&self.primary, Timestamp::MAX).await?;
                }
                KeyspaceEvent::LegacyEnforced(self.driver.fresh_timestamp().await?)
            }
            DriverStep::Remove => {
                self.purge(&self.primary).await?;
                KeyspaceEvent::Removed(match self.record.keyspace.prefix {
                    Some(_) => self.bound_records(self.primary.clone()).await?,
                    None => Timestamp::ZERO,
                })
            }
        };
        self.record_event(event).await?;
        tracing::info!(keyspace = self.record.keyspace.name, ?step, "keyspace step done");
        Ok(())
    }

    pub(super) fn fallback(&self) -> Result<Interval, Error> {
        self.record.keyspace.fallback().ok_or_else(|| unexpected("keyspace without a prefix"))
    }

    pub(super) async fn record_event(&self, event: KeyspaceEvent) -> Result<(), Error> {
        let Keyspace { id, version, .. } = self.record.keyspace;
        self.driver.command(KeyspaceCommand::Advance { id, version, event }).await
    }

    /// Returns the switch, or resumes the prefix.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: times the pause")]
    async fn switch(&self, began: Instant) -> Result<KeyspaceEvent, Error> {
        let limit_ms = self.record.options.max_pause_ms;
        let deadline = began + Duration::from_millis(limit_ms.into());
        let error = match tokio::time::timeout_at(deadline.into(), self.freeze()).await {
            Ok(Ok(switch)) if Instant::now() <= deadline => return Ok(switch),
            Ok(Err(error)) => error,
            Ok(Ok(_)) | Err(_) => {
                let message = format!("the switch needed a pause of more than {limit_ms} ms; raise --max-pause");
                Error::definite(Reason::Timeout, message)
            }
        };
        self.record_event(KeyspaceEvent::Resume).await.and(Err(error))
    }

    async fn freeze(&self) -> Result<KeyspaceEvent, Error> {
        reached(Place::KeyspacePaused).await;
        let fallback = self.fallback()?;
        self.requests.log(&fallback, KeyspaceStep::RequireVersion).await?;
        if guards::on(Guard::SwitchAfterDrain) {
            self.requests.drain(&fallback, Timestamp::MAX).await?;
        }
        let at = self.driver.fresh_timestamp().await?;
        let is_empty =
            self.requests.is_empty(ChangesQuery::new(fallback, self.record.keyspace.history_start, at)).await?;
        reached(Place::KeyspaceDrained).await;
        Ok(KeyspaceEvent::Switch { at, is_empty })
    }

    async fn refuse_old_maps(&self) -> Result<(), Error> {
        if let Some(fallback) = self.record.keyspace.fallback() {
            self.requests.log(&fallback, KeyspaceStep::RequireVersion).await?;
        }
        self.requests.log(&self.primary, KeyspaceStep::RequireVersion).await
    }

    /// Deletes the versions of one side. Both sides must first refuse delayed dual reads, backfills and purges.
    async fn purge(&self, side: &Interval) -> Result<(), Error> {
        self.refuse_old_maps().await?;
        self.requests.drain(side, Timestamp::MAX).await?;
        self.requests.log(side, KeyspaceStep::Purge).await.map_err(|error| match error.reason {
            Reason::RouteFenced => error.reworded(|_| "a move delays the removal of the old rows".to_owned()),
            _ => error,
        })?;
        reached(Place::KeyspacePurged).await;
        Ok(())
    }
}
