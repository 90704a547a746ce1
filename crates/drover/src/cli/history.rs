//! `drover history`: the retained versions of one key, newest first.

use bytes::Bytes;
use drover_client::{Change, ChangesQuery, Client, Error, Interval, Reason, Timestamp};
use serde_json::{Map, Value};

use super::compat::format_time;
use super::exit::Exit;
use super::output::Output;
use super::{Global, notice};

/// How often in a row garbage collection may overtake the read.
const ATTEMPTS: usize = 5;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print only the newest N versions
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

pub async fn run(global: &Global, key: Bytes, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let now = client.now().await?;
    let mut versions = Versions { client, key, oldest: Timestamp::from_raw(1), newest: Some(now), limit: args.limit };
    let mut printed = 0;
    while args.limit != Some(printed)
        && let Some(page) = versions.next_page().await?
    {
        for version in page.iter().take(args.limit.map_or(usize::MAX, |limit| (limit - printed) as usize)) {
            print(global, version, now, output)?;
            printed += 1;
        }
    }
    if printed == 0 {
        notice(
            "the key has no retained version: it was never written in this keyspace, or has been gone for longer than \
             storage.gc_retention_ms (10 minutes by default)",
        );
        return Ok(Exit::No);
    }
    Ok(Exit::Done)
}

/// The versions that remain to be read: those in `(oldest, newest]`, then the one that is live at `oldest`.
struct Versions {
    client: Client,
    key: Bytes,
    oldest: Timestamp,
    newest: Option<Timestamp>,
    limit: Option<u64>,
}

impl Versions {
    async fn next_page(&mut self) -> Result<Option<Vec<Change>>, Error> {
        let mut attempts = 1..ATTEMPTS;
        while let Some(newest) = self.newest {
            match self.read(newest).await {
                Err(error) if error.reason == Reason::SnapshotTooOld && attempts.next().is_some() => {
                    self.oldest = self.oldest_readable().await?;
                }
                page => return page.map(Some),
            }
        }
        Ok(None)
    }

    async fn read(&mut self, newest: Timestamp) -> Result<Vec<Change>, Error> {
        let query = ChangesQuery::new(Interval::point(self.key.clone()), self.oldest, newest.max(self.oldest));
        let mut pages = self.client.changes(query.page(self.limit.unwrap_or(0), 0));
        while let Some(page) = pages.next_page().await? {
            if let Some(last) = page.changes.last() {
                self.newest = last.commit_ts.prev();
                return Ok(page.changes);
            }
        }
        let live = self.client.get_at(self.key.clone(), self.oldest).await?.filter(|live| live.commit_ts <= newest);
        self.newest = None;
        Ok(Vec::from_iter(
            live.map(|live| Change::new(self.key.clone(), live.commit_ts, Some(live.value), live.expire_at)),
        ))
    }

    /// Bisects, because the bound differs between ranges, and a user who may only read the key cannot ask for it.
    async fn oldest_readable(&self) -> Result<Timestamp, Error> {
        let (mut refused, mut readable) = (self.oldest.raw(), self.client.now().await?.raw());
        while refused + 1 < readable {
            let middle = refused.midpoint(readable);
            match self.client.count(Interval::point(self.key.clone()), Some(Timestamp::from_raw(middle))).await {
                Ok(_) => readable = middle,
                Err(error) if error.reason == Reason::SnapshotTooOld => refused = middle,
                Err(error) => return Err(error),
            }
        }
        Ok(Timestamp::from_raw(readable))
    }
}

fn print(global: &Global, version: &Change, now: Timestamp, output: &mut Output) -> std::io::Result<()> {
    let (Change { key, commit_ts, value, expire_at, .. }, notation) = (version, global.notation());
    let time = |at: &Timestamp| format_time(at.physical().unix_ms());
    if global.json {
        let mut object = Map::new();
        notation.add_json(&mut object, "key", key);
        if let Some(value) = value {
            notation.add_json(&mut object, "value", value);
        }
        object.insert("deleted".to_owned(), value.is_none().into());
        object.insert("commit_ts".to_owned(), commit_ts.to_string().into());
        object.insert("time".to_owned(), time(commit_ts).into());
        object.extend(expire_at.map(|at| ("expire_at".to_owned(), Value::from(at.to_string()))));
        return output.json(&object);
    }
    let event = value.as_ref().map_or_else(|| "delete".to_owned(), |value| format!("put\t{}", notation.format(value)));
    let expiry = expire_at.map(|at| format!("\t{} {}", if at > now { "expires" } else { "expired" }, time(&at)));
    output.line(&format!("{commit_ts}\t{}\t{event}{}", time(commit_ts), expiry.unwrap_or_default()))
}
