//! Runs one data command in a transaction.

use bytes::Bytes;
use drover_types::Interval;
use futures::future::BoxFuture;

use crate::error::denied;
use crate::notify::Observation;
use crate::rows::meta_key;
use crate::table::{self, Flag, Function, Spec};
use crate::{Args, Db, Error, Reply, Result};

/// Checks the command's arity and grants, and runs it. An error rolls its writes back. The reply stays charged until
/// the enclosing savepoint ends.
pub(crate) fn call<'a>(db: &'a mut Db<'_>, command: &'a [Bytes]) -> BoxFuture<'a, Result<Reply>> {
    Box::pin(async move {
        let spec = table::resolve(command)?;
        let Function::Data(function) = spec.function else { return Err(Error::NOT_IN_TRANSACTION) };
        // Forget the records of an earlier run, which did not commit.
        if let Some(claim) = &db.context.claim {
            claim.written.lock().clear();
        }
        authorize(db, spec, command).await?;
        db.command = spec.name;
        db.is_write = spec.is_write();
        let observation = Observation::begin(db, spec, command).await?;
        let savepoint = db.txn.savepoint();
        let mut result = function(db, Args(&command[1..])).await;
        let has_written = db.txn.has_written_since(&savepoint);
        let mut event_bytes = 0;
        let growth = db.txn.growth_since(&savepoint);
        if let Some(observation) = observation.filter(|_| result.is_ok()) {
            let published = Box::pin(observation.end(db, spec, command, has_written)).await;
            result = published.map(|bytes| event_bytes = bytes).and(result);
        }
        // Clients also cache errors, such as `WRONGTYPE`.
        if let Some(observer) = &db.context.observer
            && (result.is_ok() || !spec.is_write() && !matches!(result, Err(Error::Cluster(_))))
        {
            result = Box::pin(observer.note(db, spec, command, &savepoint)).await.and(result);
        }
        // Redis stops its clock during a command. One that only reads gets the same from its snapshot.
        if db.txn.has_writes() || (spec.is_write() && !spec.has(Flag::Script)) {
            db.txn.postpone_expiries();
        }
        match &result {
            Ok(reply) => {
                // Record the write for admission on a full disk. A script is skipped, because each of its commands
                // passes through here.
                if spec.is_write() && !spec.has(Flag::Script) && has_written {
                    // The records of a pop keep its elements, but only until the client has them.
                    let is_recorded = db.context.claim.as_ref().is_some_and(|claim| !claim.written.lock().is_empty());
                    let growth = if is_recorded { -reply.memory_bytes().cast_signed() } else { growth };
                    super::space::record(db.context, spec.name, command, growth, event_bytes);
                }
                db.txn.release(savepoint);
                db.txn.hold(reply.memory_bytes())?;
            }
            Err(_) => db.txn.rollback(savepoint),
        }
        result
    })
}

/// Checks the grants on the keys that a command names. The transaction's own checks are not enough, because they accept
/// a write grant for a read. A script's keys are checked when its commands use them.
async fn authorize(db: &Db<'_>, spec: &Spec, command: &[Bytes]) -> Result<()> {
    let has_all_rights = db.context.session.as_ref().is_some_and(|session| !session.caller().is_revocable());
    if has_all_rights || spec.has(Flag::Script) {
        return Ok(());
    }
    for (name, access) in spec.keys(command) {
        let meta_row = [Interval::point(meta_key(name))];
        if access.reads() {
            db.txn.check(&meta_row, &[]).await.map_err(denied("read", "the key", name))?;
        }
        if access.writes() {
            db.txn.check(&[], &meta_row).await.map_err(denied("write", "the key", name))?;
        }
    }
    Ok(())
}
