//! A leader's part in keyspaces: their log entries and their reads.

use std::time::Instant;

use drover_fsm::{Command, check_keyspace_step};
use drover_rafttypes::ControlReply;
use drover_seams::blocking;
use drover_types::{CatalogVersion, Error, KeyspaceStep, ReadOp, ReadReply, Reason, Timestamp};
use drover_wire::refusal_to_error;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::cold::ReadSize;
use crate::fair::Tenant;
use crate::group::Group;
use crate::load::Request;
use crate::read::Scope;

impl Group {
    /// Proposes a step and waits until it is applied. A map with keyspaces proves that the cluster version allows it.
    ///
    /// # Errors
    /// As for [`Group::serve_write`].
    pub fn propose_keyspace_step(
        &self,
        step: KeyspaceStep,
        observed: CatalogVersion,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            let leadership = self.require_leader()?;
            // Apply decides. This only keeps a step that waits for a move from filling the log.
            check_keyspace_step(&self.fsm.state(), &step, observed).map_err(|refusal| refusal_to_error(&refusal))?;
            let command = Command::Keyspace(step, observed).encode(leadership.term)?;
            match self.propose_control(&leadership, command, deadline).await? {
                ControlReply::Done | ControlReply::AlreadyDone => Ok(()),
                ControlReply::Gated(refusal) => Err(refusal_to_error(&refusal)),
                // The entry was appended in another term.
                ControlReply::Refused(why) => Err(Error::definite(Reason::NotLeader, why)),
            }
        }
        .boxed()
    }

    pub(crate) async fn keyspace_read(
        &self,
        op: ReadOp,
        observed: Option<CatalogVersion>,
        deadline: Instant,
    ) -> Result<ReadReply, Error> {
        let reply = match op {
            ReadOp::PrimaryGet { keys, mut read_ts } => {
                let at = Some(read_ts).filter(|at| *at < Timestamp::MAX);
                // As for a plain get, a latest read that had to wait starts over at a snapshot.
                if self.admit_read(&Scope::Keys(&keys), at, None, deadline).await? && at.is_none() {
                    read_ts = self.timestamps.timestamps(1, deadline).await?;
                    self.admit_read(&Scope::Keys(&keys), Some(read_ts), None, deadline).await?;
                }
                let _turn = self.batch_get_turn(&keys, deadline).await?;
                let limits = self.options.limits;
                let size = ReadSize { keys: keys.len(), intervals: 0 };
                let read = self.read_sized(size, &keys, deadline, move |fsm, keys| {
                    fsm.primary_get(keys, read_ts, observed, &limits)
                });
                let versions = read.await?;
                self.record_load(&Request::batch_get(&keys, &versions));
                Ok(ReadReply::BatchGet { versions })
            }
            ReadOp::PrimaryScan(request) => {
                self.admit_read(&Scope::Interval(&request.interval), Some(request.read_ts), None, deadline).await?;
                let _turn = self.bulk_read_turn(self.tenant(request.interval.start()), deadline).await?;
                blocking::here(|| self.fsm.primary_scan_page(&request, observed))
                    .inspect(|page| self.record_load(&Request::scan(&request, page)))
                    .map(ReadReply::Scan)
            }
            ReadOp::HasOutcome { key, idempotency } => {
                self.admit_read(&Scope::Nothing, None, None, deadline).await?;
                let read =
                    self.read_keys(&key, deadline, move |fsm, key| fsm.may_have_outcome(key, &idempotency, observed));
                Ok(ReadReply::HasOutcome(read.await?))
            }
            ReadOp::Export(query) => {
                self.admit_read(&Scope::Nothing, None, None, deadline).await?;
                blocking::here(|| self.fsm.export(&query, observed)).map(ReadReply::Changes)
            }
            ReadOp::Summarize { query, summary } => {
                self.admit_read(&Scope::Nothing, None, None, deadline).await?;
                let _turn = self.bulk_read_turn(Tenant::Background, deadline).await?;
                blocking::here(|| self.fsm.summarize(&query, summary, observed))
                    .map(|(value, cursor)| ReadReply::Summary { value, cursor })
            }
            _ => unreachable!("other reads are dispatched earlier"),
        };
        reply.map_err(|error| self.read_error(error))
    }
}
