//! Sets and reads a key's expiry, which is the native expiry of its metadata row.

use crate::args::quoted;
use crate::{Args, Db, Error, Reply, Result};

/// How a command counts an expiry, named like the options of `SET`.
#[derive(Clone, Copy)]
pub(crate) enum Unit {
    Ex,
    Px,
    ExAt,
    PxAt,
}

impl Unit {
    /// The Unix time in milliseconds that `number` stands for, unless it overflows.
    pub fn unix_ms(self, number: i64, now_ms: i64) -> Option<i64> {
        let (unit_ms, origin_ms) = self.scale(now_ms);
        number.checked_mul(unit_ms)?.checked_add(origin_ms)
    }

    /// The milliseconds in one unit, and the Unix time from which it counts.
    fn scale(self, now_ms: i64) -> (i64, i64) {
        match self {
            Self::Ex => (1000, now_ms),
            Self::Px => (1, now_ms),
            Self::ExAt => (1000, 0),
            Self::PxAt => (1, 0),
        }
    }
}

pub(crate) fn invalid_time(command: &str) -> Error {
    Error::new(format_args!("invalid expire time in '{command}' command"))
}

pub(crate) async fn persist(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let Some(mut meta) = db.meta(name).await?.filter(|meta| meta.expire_at.is_some()) else { return Ok(false.into()) };
    meta.expire_at = None;
    db.expire_pops(name, None).await?;
    db.store(name, &meta).await?;
    Ok(true.into())
}

pub(crate) async fn ttl(db: &mut Db<'_>, mut args: Args<'_>, unit: Unit) -> Result<Reply> {
    let (unit_ms, origin_ms) = unit.scale(db.now_ms());
    let rounded = |at: u64| (at.cast_signed() - origin_ms + unit_ms / 2) / unit_ms;
    Ok(Reply::Integer(db.meta(args.next()?).await?.map_or(-2, |meta| meta.expire_at.map_or(-1, rounded))))
}

pub(crate) async fn expire(db: &mut Db<'_>, mut args: Args<'_>, unit: Unit) -> Result<Reply> {
    let name = args.next()?;
    let mut time = Args(args.take(1)?);
    let condition = Condition::parse(args)?;
    let at = unit.unix_ms(time.integer()?, db.now_ms()).ok_or_else(|| invalid_time(db.command))?;
    let Some(meta) = db.meta(name).await?.filter(|meta| condition.allows(meta.expire_at, at)) else {
        return Ok(false.into());
    };
    db.expire_pops(name, Some(at.max(0).cast_unsigned())).await?;
    if at <= db.now_ms() {
        db.remove(name).await?;
    } else {
        db.store_expiry(name, meta, Some(at.cast_unsigned())).await?;
    }
    Ok(true.into())
}

#[derive(Default)]
struct Condition {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl Condition {
    fn parse(args: Args<'_>) -> Result<Self> {
        let mut condition = Self::default();
        for option in args.iter().map(|option| quoted(option)) {
            match option.to_ascii_lowercase().as_str() {
                "nx" => condition.nx = true,
                "xx" => condition.xx = true,
                "gt" => condition.gt = true,
                "lt" => condition.lt = true,
                _ => return Err(Error::new(format_args!("Unsupported option {option}"))),
            }
        }
        match condition {
            Self { nx: true, xx, gt, lt } if xx || gt || lt => {
                Err(Error::new("NX and XX, GT or LT options at the same time are not compatible"))
            }
            Self { gt: true, lt: true, .. } => Err(Error::new("GT and LT options at the same time are not compatible")),
            _ => Ok(condition),
        }
    }

    fn allows(&self, old_ms: Option<u64>, new_ms: i64) -> bool {
        match old_ms.map(u64::cast_signed) {
            None => !self.xx && !self.gt,
            Some(old_ms) => !self.nx && (!self.gt || new_ms > old_ms) && (!self.lt || new_ms < old_ms),
        }
    }
}
