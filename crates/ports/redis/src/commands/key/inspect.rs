//! Describes how a key is stored.

use crate::args::parse_integer;
use crate::rows::{Kind, Map, Span};
use crate::{Args, Db, Error, Reply, Result};

/// The elements from which `MEMORY USAGE` estimates a large collection, unless the client gives a number.
const SAMPLES: usize = 5;

pub(crate) async fn type_(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(Reply::simple(db.meta(args.next()?).await?.map_or("none", |meta| meta.kind().name())))
}

/// `ENCODING` gives Redis's names for the compact and the general form of a type. Values are never shared.
pub(crate) async fn object(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let subcommand = subcommand(&mut args, "object", &["encoding", "refcount"])?;
    let [name] = args.rest() else { return Err(Error::arity(&format!("object|{subcommand}"))) };
    let Some(meta) = db.meta(name).await? else { return Ok(Reply::Null) };
    if subcommand == "refcount" {
        return Ok(Reply::Integer(1));
    }
    Ok(Reply::bulk(match meta.kind() {
        Kind::String if meta.string()?.as_deref().and_then(parse_integer).is_some() => "int",
        Kind::String => "raw",
        Kind::List => "quicklist",
        Kind::Stream => "stream",
        _ if !meta.is_large() => "listpack",
        Kind::Hash | Kind::Set => "hashtable",
        Kind::SortedSet => "skiplist",
    }))
}

/// `USAGE` estimates the bytes of a key's live rows before compression.
pub(crate) async fn memory(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    subcommand(&mut args, "memory", &["usage"])?;
    let name = args.next().map_err(|_| Error::arity("memory|usage"))?;
    let mut samples = SAMPLES;
    while args.flag("samples") {
        samples = usize::try_from(args.integer()?).map_err(|_| Error::SYNTAX)?;
    }
    args.end()?;
    let Some(meta) = db.meta(name).await? else { return Ok(Reply::Null) };
    let mut bytes = (name.len() + meta.encoded().len()) as u64;
    if meta.is_large() {
        let map = Map::open(db, name, meta.kind()).await?;
        let sample = map.range(db, &Span::all(), false, if samples == 0 { usize::MAX } else { samples }).await?;
        let sampled: usize = sample.iter().map(|(element, value)| name.len() + element.len() + value.len()).sum();
        bytes += (sampled / sample.len().max(1)) as u64 * map.len();
    }
    Ok(bytes.into())
}

fn subcommand(args: &mut Args<'_>, command: &str, supported: &[&str]) -> Result<String> {
    let word = args.word().ok_or_else(|| Error::arity(command))?;
    if supported.contains(&word.as_str()) {
        return Ok(word);
    }
    let supported = format!("{command} {}", supported.join("|")).to_ascii_uppercase();
    Err(Error::new(format_args!("unknown subcommand '{word}'. Drover supports only {supported}.")))
}
