//! The commands that change a stream.

use super::id::NewId;
use super::trim::Trim;
use super::{Id, Stream, entry};
use crate::{Args, Db, Error, Reply, Result};

pub(crate) async fn xadd(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let mut trim = Trim::default();
    let mut may_create = true;
    loop {
        if args.flag("nomkstream") {
            may_create = false;
        } else if !trim.read(&mut args)? {
            break;
        }
    }
    let wanted = args.next().map_or(Ok(NewId::Any), |id| NewId::parse(id))?;
    trim.validate(false)?;
    if args.is_empty() || !args.len().is_multiple_of(2) {
        return Err(Error::arity("xadd"));
    }
    if wanted == NewId::Exactly(Id::MIN) {
        return Err(Error::new("The ID specified in XADD must be greater than 0-0"));
    }
    let mut stream = Stream::open(db, name).await?;
    if !stream.map.exists() && !may_create {
        return Ok(Reply::Null);
    }
    let id = wanted.choose(stream.last, db.now_ms().unsigned_abs())?;
    stream.map.insert(db, id.encode(), entry::encode(args.rest())).await?;
    stream.last = id;
    stream.added = stream.added.saturating_add(1);
    let has_trimmed = trim.apply(db, &mut stream).await? > 0;
    db.note_if(has_trimmed, 't', "xtrim", name);
    stream.save(db).await?;
    Ok(id.into())
}

pub(crate) async fn xtrim(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let mut trim = Trim::default();
    while trim.read(&mut args)? {}
    args.end()?;
    trim.validate(true)?;
    let mut stream = Stream::open(db, name).await?;
    let removed = trim.apply(db, &mut stream).await?;
    stream.save(db).await?;
    Ok(removed.into())
}

pub(crate) async fn xdel(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let mut stream = Stream::open(db, args.next()?).await?;
    if !stream.map.exists() {
        return Ok(Reply::Integer(0));
    }
    let ids = Id::parse_distinct(&args)?;
    let before = stream.map.len();
    let values = stream.values(db, &ids).await?;
    for (id, _) in ids.into_iter().zip(values).filter(|(_, value)| value.is_some()) {
        stream.map.delete(db, &id.encode()).await?;
        stream.max_deleted = stream.max_deleted.max(id);
    }
    let removed = before - stream.map.len();
    stream.save(db).await?;
    Ok(removed.into())
}

pub(crate) async fn xsetid(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let smaller =
        |what, than| Err(Error::new(format_args!("The {what} specified in XSETID is smaller than the {than}")));
    let name = args.next()?;
    let last = Id::parse(args.next()?)?;
    let mut added = None;
    let mut max_deleted = Id::MIN;
    while let Some(option) = args.word() {
        match option.as_str() {
            "entriesadded" => {
                added = Some(u64::try_from(args.integer()?).map_err(|_| Error::new("entries_added must be positive"))?);
            }
            "maxdeletedid" => max_deleted = Id::parse(args.next()?)?,
            _ => return Err(Error::SYNTAX),
        }
        if last < max_deleted {
            return smaller("ID", "provided max_deleted_entry_id");
        }
    }
    let mut stream = Stream::open(db, name).await?;
    if !stream.map.exists() {
        return Err(Error::NO_SUCH_KEY);
    }
    if stream.edge(db, true).await? > Some(last) {
        return smaller("ID", "target stream top item");
    }
    if added.is_some_and(|added| added < stream.map.len()) {
        return smaller("entries_added", "target stream length");
    }
    stream.last = last;
    stream.added = added.unwrap_or(stream.added);
    if max_deleted != Id::MIN {
        stream.max_deleted = max_deleted;
    }
    stream.save(db).await?;
    db.note('t', "xsetid", name);
    Ok(Reply::OK)
}
