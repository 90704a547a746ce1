//! A follower's claim on a standby: the exclusive right to write during one epoch, and the progress that it stores in
//! the cluster.

use std::num::NonZeroU64;

use drover_catalog::standby::MAX_FAILURE_BYTES;
use drover_client::{DEFAULT_KEYSPACE, Interval, Standby, StandbyProgress};
use drover_types::protocols::Protocol;
use drover_wire::proto::v1::ChangeStandbyRequest;
use drover_wire::proto::v1::change_standby_request::Step;
use futures::TryStreamExt;

use crate::cluster::retry;
use crate::error::refuse;
use crate::plan::standby::Position;
use crate::{Cluster, Connection, Id, Read, Result};

pub(super) struct Claim {
    /// Its calls fail once another epoch has begun.
    pub connection: Connection,
    epoch: NonZeroU64,
    pub version: u64,
    /// Whether the epoch is that of a promotion.
    pub promotes: bool,
    /// [`Claim::record`] stores this together with `position`.
    pub progress: StandbyProgress,
    pub position: Position,
    /// Whether a write of this epoch may still be in flight.
    pub may_have_writes_in_flight: bool,
    /// Set while the backups exceed the cluster's limits.
    pub misfit: Option<Misfit>,
}

/// Caches why a backup was refused, with the key, value and batch size limits in force at the time.
pub(super) struct Misfit {
    pub backup: Id,
    pub limits: Option<[u64; 3]>,
    pub why: String,
}

impl Claim {
    /// Takes over the standby that `status` describes. An ordinary cluster must be empty.
    pub async fn take(connection: &Connection, status: &Standby, promotes: bool) -> Result<Self> {
        if status.version == 0 {
            connection.check_empty().await?;
        }
        let epoch = rand::random();
        let connection = Connection::new(retry!(connection.client.as_follower(epoch))?, connection.actor.clone());
        let version = status.version;
        let (progress, position) = Default::default();
        let mut claim = Self {
            connection,
            epoch,
            version,
            promotes,
            progress,
            position,
            may_have_writes_in_flight: false,
            misfit: None,
        };
        let taken = claim.send(if promotes { Step::Promote } else { Step::Follow }).await?;
        // A client may have written until the claim took effect.
        if taken.untouched
            && let Err(error) = claim.connection.check_empty().await
        {
            claim.send(Step::Cancel).await?;
            return Err(error);
        }
        claim.progress = taken.progress.unwrap_or_default();
        claim.position = Position::decode(&claim.progress.position, claim.connection.id().await?)?;
        Ok(claim)
    }

    /// Continues the epoch with the credentials of `connection`.
    pub async fn reconnect(&mut self, connection: &Connection) -> Result<()> {
        self.connection.client = connection.client.as_follower(self.epoch).await?;
        Ok(())
    }

    pub async fn record(&mut self) -> Result<()> {
        self.progress.position = self.position.encode();
        self.send(Step::Record).await.map(drop)
    }

    pub async fn send(&mut self, step: Step) -> Result<Standby> {
        let request = ChangeStandbyRequest {
            step: step.into(),
            epoch: self.epoch.get(),
            version: self.version,
            progress: (step == Step::Record).then(|| self.progress.clone()),
            actor: self.connection.actor.clone(),
            ..Default::default()
        };
        let changed = retry!(self.connection.client.change_standby(&request))?;
        self.version = changed.version;
        Ok(changed)
    }
}

impl Connection {
    /// Reads the standby's status. Its state is `Unspecified` if the cluster never was a standby.
    pub(super) async fn standby(&self) -> Result<Standby> {
        Ok(retry!(self.client.keyspaces(false))?.standby.unwrap_or_default())
    }

    /// Stores the follower's failure message. An empty `failure` clears it.
    pub(super) async fn report(&self, failure: &str) -> Result<()> {
        let failure = failure[..failure.floor_char_boundary(MAX_FAILURE_BYTES)].to_owned();
        let step = Step::Report.into();
        let actor = self.actor.clone();
        self.client
            .change_standby(&ChangeStandbyRequest { step, epoch: 1, failure, actor, ..Default::default() })
            .await?;
        Ok(())
    }

    /// Fails if the cluster holds client data. The protocol ports' internal rows do not count.
    async fn check_empty(&self) -> Result<()> {
        let found = self.keyspaces().await?;
        let at = self.now().await?;
        let named = found.named.iter().map(|one| (&*one.name, one.served.as_ref().map(|served| &*served.protocol)));
        for (name, protocol) in named.chain([(DEFAULT_KEYSPACE, None)]) {
            let mut pages = self.keyspace(name).await?.read(Read::new(Interval::all(), at, None));
            while let Some(page) = pages.try_next().await? {
                if page.iter().any(|row| Protocol::of(protocol).is_data(&row.key)) {
                    refuse!(
                        "keyspace {name} has data, which a standby would overwrite; nothing was changed; check that \
                         --endpoints names a new cluster"
                    );
                }
            }
        }
        Ok(())
    }
}
