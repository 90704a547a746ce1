//! Catalog operations on a leader: commands and reads in the default group, and range descriptions in any group.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_fsm::{Command, MoveCrash, ReadError, catalog_rows, decode_catalog_command, encode_catalog_reply};
use drover_guards::Moment;
use drover_rafttypes::{ApplyReply, ControlReply};
use drover_types::{Error, Interval, Reason};
use drover_wire::{CatalogPart, OwnershipFacts, RangeFacts, catalog_refusal_to_error};

use crate::group::Group;
use crate::proposal::{mismatch, propose_command};
use crate::read::read_store;
use crate::step::reached;

impl Group {
    /// Proposes an encoded `drover.storage.v1.CatalogCommand`, waits until it is applied, and returns the encoded
    /// reply. The command carries the oracle's time, because a local clock could jump far ahead and catalog time never
    /// goes back.
    ///
    /// # Errors
    /// A definite error if the catalog refuses the command; otherwise as for writes.
    pub async fn change_catalog(&self, command: Bytes, deadline: Instant) -> Result<Bytes, Error> {
        let leadership = self.require_leader()?;
        let mut command = decode_catalog_command(command)?;
        command.now = self.timestamps.timestamps(1, deadline).await?.physical();
        // Apply would refuse the command too, but by then it is in a log that older builds cannot read.
        let allowed = self.fsm.catalog().borrow().check_loggable(&command);
        allowed.map_err(|refusal| catalog_refusal_to_error(&refusal))?;
        let crash = MoveCrash::in_catalog(&command.kind);
        let command = Command::Catalog(Box::new(command)).encode(leadership.term)?;
        reached(crash.point(Moment::Unproposed)).await;
        let (_, reply) = propose_command(self, &leadership, command, deadline, || ()).await?;
        reached(crash.point(Moment::Applied)).await;
        to_response(reply)
    }

    /// Evaluates a command without proposing it. Returns the reply that [`Group::change_catalog`] would give now, and
    /// whether the command would change anything.
    ///
    /// # Errors
    /// A definite error if the catalog would refuse the command; otherwise as for [`Group::confirm_leadership`].
    pub async fn dry_run(&self, command: Bytes, deadline: Instant) -> Result<(Bytes, bool), Error> {
        let leadership = self.require_leader()?;
        let mut command = decode_catalog_command(command)?;
        command.now = self.timestamps.timestamps(1, deadline).await?.physical();
        self.confirm_leadership(&leadership, deadline).await?;
        let catalog = Arc::clone(&self.fsm.catalog().borrow());
        let (reply, changes) = catalog.dry_run(&command).map_err(|refusal| catalog_refusal_to_error(&refusal))?;
        Ok((encode_catalog_reply(&reply), changes))
    }

    /// Returns up to `limit` current catalog rows in their stored encoding.
    ///
    /// # Errors
    /// As for [`Group::confirm_leadership`].
    pub async fn catalog_rows(
        &self,
        part: CatalogPart,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let leadership = self.require_leader()?;
        self.confirm_leadership(&leadership, deadline).await?;
        let catalog = Arc::clone(&self.fsm.catalog().borrow());
        Ok(catalog_rows(&catalog, part, usize::try_from(limit).unwrap_or(usize::MAX)))
    }

    /// Returns the current ownership and approximate size of each interval in this group.
    ///
    /// # Errors
    /// As for [`Group::confirm_leadership`].
    pub async fn describe_ranges(&self, intervals: &[Interval], deadline: Instant) -> Result<Vec<RangeFacts>, Error> {
        let leadership = self.require_leader()?;
        self.confirm_leadership(&leadership, deadline).await?;
        let state = self.fsm.state();
        let store = self.fsm.store();
        let facts = intervals.iter().map(|interval| {
            let mut facts = RangeFacts::default();
            for owned in state.owned.iter().filter(|owned| owned.interval.overlaps(interval)) {
                if let Some(part) = owned.interval.intersection(interval) {
                    let size = store.approximate_size(owned.shard, &part);
                    facts.approximate_bytes += size.file_bytes;
                    facts.row_bytes += size.row_bytes + store.unflushed_bytes(owned.shard, &part)?;
                }
                facts.owned.push(OwnershipFacts {
                    interval: owned.interval.clone(),
                    shard: owned.shard,
                    acquired_version: owned.acquired_version,
                    floor_ts: owned.floor_ts,
                    history_start: owned.history_start,
                    safe_point: owned.safe_point,
                });
            }
            Ok(facts)
        });
        let facts: Result<_, ReadError> = read_store(0, intervals.len(), || facts.collect());
        facts.map_err(|error| self.read_error(error))
    }
}

/// Converts the apply result of a catalog command into the caller's response.
fn to_response(reply: ApplyReply) -> Result<Bytes, Error> {
    match reply {
        ApplyReply::Catalog(result) => match *result {
            Ok(reply) => Ok(encode_catalog_reply(&reply)),
            Err(refusal) => Err(catalog_refusal_to_error(&refusal)),
        },
        // The entry was admitted in one term and appended in another, so a retry may succeed. This must not look like a
        // catalog refusal: a registering node would treat that as permanent and stop.
        ApplyReply::Control(ControlReply::Refused(why)) => Err(Error::definite(Reason::NotLeader, why)),
        other => Err(mismatch(&other)),
    }
}

#[cfg(test)]
mod tests {
    use drover_catalog::CatalogRefusal;
    use drover_types::NodeId;

    use super::*;

    #[test]
    fn only_a_catalog_refusal_is_final() {
        let refusal = ApplyReply::Catalog(Box::new(Err(CatalogRefusal::UnknownNode { node: NodeId(7) })));
        let table = [
            (refusal, Reason::UnknownNode, false, false),
            (ApplyReply::Control(ControlReply::Refused("the term is over".to_owned())), Reason::NotLeader, false, true),
            (ApplyReply::None, Reason::Internal, true, false),
        ];
        for (reply, reason, unknown, transient) in table {
            let error = to_response(reply.clone()).unwrap_err();
            assert_eq!(
                (error.reason, error.is_unknown(), error.is_transient()),
                (reason, unknown, transient),
                "{reply:?}"
            );
        }
    }
}
