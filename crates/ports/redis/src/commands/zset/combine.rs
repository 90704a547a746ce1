//! The commands that combine several sorted sets.

use bytes::Bytes;

use super::sorted::encode_score;
use super::{SortedSet, entries_reply};
use crate::commands::algebra::{self, Aggregate, Operand, Operation};
use crate::rows::Kind;
use crate::{Args, Db, Error, Reply, Result};

pub(crate) async fn combine(db: &mut Db<'_>, args: Args<'_>, operation: Operation) -> Result<Reply> {
    run(db, None, args, operation).await
}

pub(crate) async fn store(db: &mut Db<'_>, mut args: Args<'_>, operation: Operation) -> Result<Reply> {
    run(db, Some(args.next()?), args, operation).await
}

pub(crate) async fn zintercard(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let operands = open_operands(db, &mut args).await?;
    Ok(algebra::count_common(db, operands, algebra::parse_limit(args)?).await?.into())
}

/// Stores the result in `target`, or else returns it.
async fn run(db: &mut Db<'_>, target: Option<&Bytes>, mut args: Args<'_>, operation: Operation) -> Result<Reply> {
    let mut operands = open_operands(db, &mut args).await?;
    let mut aggregate = Aggregate::Sum;
    let mut with_scores = false;
    while let Some(option) = args.word() {
        match option.as_str() {
            "withscores" if target.is_none() => with_scores = true,
            "weights" if operation != Operation::Difference && args.len() >= operands.len() => {
                for operand in &mut operands {
                    operand.weight = args.float().map_err(|_| Error::new("weight value is not a float"))?;
                }
            }
            "aggregate" if operation != Operation::Difference => match args.word().as_deref() {
                Some("sum") => aggregate = Aggregate::Sum,
                Some("min") => aggregate = Aggregate::Min,
                Some("max") => aggregate = Aggregate::Max,
                _ => return Err(Error::SYNTAX),
            },
            _ => return Err(Error::SYNTAX),
        }
    }
    let mut entries = algebra::combine(db, operands, operation, aggregate).await?;
    if let Some(target) = target {
        return Ok(SortedSet::store(db, target, &entries).await?.into());
    }
    // The sort is stable, so equal scores stay in the order of their members.
    entries.sort_by_key(|(_, score)| encode_score(*score));
    Ok(entries_reply(db, entries, with_scores))
}

/// Reads `numkeys key...`. Redis checks their types before the options.
async fn open_operands(db: &mut Db<'_>, args: &mut Args<'_>) -> Result<Vec<Operand>> {
    match args.integer()? {
        ..=0 => Err(Error::new(format_args!("at least 1 input key is needed for '{}' command", db.command))),
        keys => Operand::open_all(db, args.take(keys as usize)?, Kind::SortedSet).await,
    }
}
