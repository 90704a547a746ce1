//! Catalog encodings: commands in the default group's log, and rows in its store.
//!
//! Sets and maps are encoded in ascending order, and decoders treat any other order as corruption. The same applies to
//! enum values and variants from a newer build. The exception is an unknown command kind, which the caller reports
//! separately.

mod access;
pub mod command;
mod feed;
#[cfg(test)]
mod golden;
mod hold;
mod job;
mod keyspace;
mod parts;
mod placement;
mod reply;
pub mod row;
mod served;
mod standby;
#[cfg(test)]
mod strategies;

use std::sync::Arc;

use bytes::Bytes;
use drover_catalog::{Catalog, CatalogCommand, CatalogReply, CatalogRow, GroupPlacement, Policy};
use drover_types::{Error, Reason};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{CatalogPart, catalog_refusal_to_error};
use prost::Message;

/// Encodes a command as a `drover.storage.v1.CatalogCommand` to send to another node.
///
/// # Errors
/// [`Reason::InvalidArgument`], definite, for a command that no catalog would accept.
pub fn encode_catalog_command(sent: &CatalogCommand) -> Result<Bytes, Error> {
    sent.check().map_err(|refusal| catalog_refusal_to_error(&refusal))?;
    Ok(command::encode(sent).encode_to_vec().into())
}

/// Decodes a command from another node.
///
/// # Errors
/// [`Reason::InvalidArgument`], definite, if the bytes are not a command that this build knows.
pub fn decode_catalog_command(bytes: Bytes) -> Result<CatalogCommand, Error> {
    let message = pb::CatalogCommand::decode(bytes).map_err(|error| error.to_string());
    message.and_then(command::decode).map_err(|why| {
        Error::definite(
            Reason::InvalidArgument,
            format!("cannot decode the catalog command: {why}; nothing was changed"),
        )
    })
}

/// Returns up to `limit` rows from `part` of `catalog`, as stored key-value pairs. Placement rows follow the
/// rows that they concern. Defaults are left out, so there are none below cluster version 0.3.
pub fn catalog_rows(catalog: &Catalog, part: CatalogPart, limit: usize) -> Vec<(Bytes, Bytes)> {
    let stored = |row: CatalogRow| (Bytes::from(row::encode_key(&row.key())), row::encode(&row));
    let registry = catalog.keyspace_registry().cloned().map(CatalogRow::Registry);
    let keyspace_rows = registry.into_iter().chain(catalog.keyspaces().cloned().map(CatalogRow::Keyspace));
    match part {
        CatalogPart::Meta => {
            let meta = catalog.meta().map(|meta| CatalogRow::Meta(Box::new(meta.clone())));
            let policy = Some(catalog.policy().clone()).filter(|policy| *policy != Policy::default());
            meta.into_iter().chain(policy.map(CatalogRow::Policy)).map(stored).take(limit.max(1)).collect()
        }
        CatalogPart::Nodes => {
            let leaving = catalog.nodes().map(|node| node.id).filter(|node| catalog.is_decommissioning(*node));
            let rows = catalog.nodes().cloned().map(CatalogRow::Node).chain(leaving.map(CatalogRow::Decommission));
            rows.map(stored).take(limit).collect()
        }
        CatalogPart::Groups => {
            let placed = catalog.groups().filter(|group| *catalog.placement(group.id) != GroupPlacement::default());
            let placed = placed.map(|group| CatalogRow::Placement(group.id, catalog.placement(group.id).clone()));
            catalog.groups().cloned().map(CatalogRow::Group).chain(placed).map(stored).take(limit).collect()
        }
        CatalogPart::Holds => {
            let mut holds: Vec<_> = catalog.holds().cloned().collect();
            holds.sort_by_key(|hold| (!hold.keyspaces.is_empty(), hold.at));
            let floor = catalog.gc_floor().map(CatalogRow::GcFloor);
            let feeds = catalog.feeds().cloned().map(CatalogRow::Feed);
            let rows = floor.into_iter().chain(holds.into_iter().map(CatalogRow::Hold)).chain(feeds);
            rows.map(stored).take(limit).collect()
        }
        CatalogPart::LastBackups => {
            catalog.last_backups().cloned().map(CatalogRow::LastBackup).map(stored).take(limit).collect()
        }
        CatalogPart::Keyspaces => keyspace_rows.map(stored).take(limit).collect(),
        CatalogPart::Access => {
            let rows = catalog.access().into_iter().flat_map(|access| access.rows());
            // Grants name their keyspaces, so both must come from one state.
            rows.map(CatalogRow::Access).chain(keyspace_rows).map(stored).take(limit).collect()
        }
        CatalogPart::Audit => {
            let newest = catalog.audit().rev().take(limit).cloned();
            let mut rows: Vec<_> = newest.map(|event| stored(CatalogRow::Audit(Arc::new(event)))).collect();
            rows.reverse();
            rows
        }
        CatalogPart::Jobs { newest } => {
            let jobs = catalog.jobs().rev().skip_while(|job| job.id > newest).take(limit);
            jobs.map(|job| stored(CatalogRow::Job(Arc::clone(job)))).collect()
        }
    }
}

/// Decodes a row from another node.
///
/// # Errors
/// [`Reason::Internal`] if this build cannot decode the row. The error is definite because reads change nothing.
pub fn decode_catalog_row(key: &[u8], value: Bytes) -> Result<CatalogRow, Error> {
    row::decode(key, value).map_err(|error| Error::definite(Reason::Internal, error.to_string()))
}

/// Encodes a reply as a `drover.storage.v1.CatalogReply` to send to another node.
pub fn encode_catalog_reply(sent: &CatalogReply) -> Bytes {
    reply::encode(sent).encode_to_vec().into()
}

/// Decodes a reply from another node.
///
/// # Errors
/// [`Reason::Internal`], with an unknown outcome, if the bytes are not a reply that this build knows.
pub fn decode_catalog_reply(bytes: Bytes) -> Result<CatalogReply, Error> {
    let message = pb::CatalogReply::decode(bytes).map_err(|error| error.to_string());
    message.and_then(|message| reply::decode(Some(message))).map_err(|why| {
        let message = format!("cannot decode the catalog's reply: {why}; the command may have been applied");
        Error::unknown(Reason::Internal, message)
    })
}
