//! `drover history`: the retained versions of one key, object or item, newest first.

use bytes::Bytes;
use drover_client::{Change, ChangesQuery, Client, Error, Interval, Reason, Timestamp};
use drover_wire::proto::v1::{Object, ObjectHistoryRequest, ObjectVersion};
use serde_json::Value;

use super::compat::time_of;
use super::key_names::KeyNames;
use super::notation::parse_time;
use super::{Exit, Global, Output, UsageError, notice, objects};

/// How often in a row garbage collection may overtake the read.
const ATTEMPTS: usize = 5;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print only the newest N versions
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Leave out the versions after this timestamp or RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<Timestamp>,
    /// The item with this key, in DynamoDB's JSON; KEY names its table
    #[arg(long, value_name = "ITEM", value_parser = objects::parse_item)]
    item: Option<Bytes>,
    /// In a served keyspace, print the stored row instead of the object
    #[arg(long, conflicts_with = "item")]
    raw: bool,
}

pub async fn run(global: &Global, key: Bytes, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let now = client.now().await?;
    let names = KeyNames::fetch(&client).await?;
    let may_be_object = args.item.is_some() || (names.is_served() && !args.raw);
    // A Redis key may have an empty name, but a row may not.
    if key.is_empty() && !may_be_object {
        return Err(UsageError("the key is empty; keys have at least 1 byte".to_owned()).into());
    }
    let looks_stored = key.starts_with(&[0]) || names.protocol.decode(&key).is_some();
    let is_key = args.item.is_none();
    let limit = args.limit;
    let at = args.at.map_or(now, |at| at.min(now));
    let mut history = History { global, client, key, now, at, limit, printed: 0, output };
    if is_key && (looks_stored || !may_be_object) {
        history.of_row().await?;
    }
    if may_be_object
        && history.printed == 0
        && let Err(error) = history.of_object(args.item).await
    {
        // A detached keyspace has only rows.
        let has_no_view = |error: &Error| error.reason == Reason::FailedPrecondition && !error.is_denial();
        if !(is_key && history.printed == 0 && error.downcast_ref().is_some_and(has_no_view)) {
            return Err(error);
        }
        notice(&format!("warning: only stored rows can be shown: {error}"));
        history.of_row().await?;
        return Ok(if history.printed == 0 { Exit::No } else { Exit::Done });
    }
    if history.printed == 0 {
        notice(
            "the key has no retained version: it was never written in this keyspace, or has been gone for longer than \
             storage.gc_retention_ms (10 minutes by default)",
        );
        return Ok(Exit::No);
    }
    Ok(Exit::Done)
}

struct History<'a> {
    global: &'a Global,
    client: Client,
    key: Bytes,
    now: Timestamp,
    at: Timestamp,
    limit: Option<u64>,
    printed: u64,
    output: &'a mut Output,
}

impl History<'_> {
    fn left(&self) -> usize {
        self.limit.map_or(usize::MAX, |limit| (limit - self.printed) as usize)
    }

    async fn of_row(&mut self) -> anyhow::Result<()> {
        let client = self.client.clone();
        let key = self.key.clone();
        let limit = self.limit;
        let mut versions = Versions { client, key, oldest: Timestamp::from_raw(1), newest: Some(self.at), limit };
        while self.left() > 0
            && let Some(page) = versions.next_page().await?
        {
            page.iter().take(self.left()).try_for_each(|version| self.print(version, None))?;
        }
        Ok(())
    }

    async fn of_object(&mut self, item: Option<Bytes>) -> anyhow::Result<()> {
        let keyspace = self.client.keyspace_name().into();
        let name = self.key.clone();
        let item = item.unwrap_or_default();
        let mut request = ObjectHistoryRequest { keyspace, name, item, at: self.at.raw(), limit: 0 };
        while self.left() > 0 && request.at != 0 {
            request.limit = self.left().min(100) as u32;
            let page = objects::history(&self.client, &request).await?;
            for ObjectVersion { commit_ts, object, value } in page.versions {
                let expiry = object.as_ref().and_then(objects::expiry);
                let version = Change::new(self.key.clone(), Timestamp::from_raw(commit_ts), value, expiry);
                // An item's object is its table.
                self.print(&version, object.as_ref().filter(|_| request.item.is_empty()))?;
            }
            request.at = page.next;
        }
        Ok(())
    }

    fn print(&mut self, version: &Change, object: Option<&Object>) -> std::io::Result<()> {
        self.printed += 1;
        let Change { key, commit_ts, value, expire_at, .. } = version;
        let notation = self.global.notation();
        let is_deleted = value.is_none() && object.is_none();
        if self.global.json {
            let mut fields = object.map(objects::json).unwrap_or_default();
            fields.extend(notation.entry_json(key, value.as_ref()));
            fields.insert("deleted".to_owned(), is_deleted.into());
            fields.insert("commit_ts".to_owned(), commit_ts.to_string().into());
            fields.insert("time".to_owned(), time_of(*commit_ts).into());
            fields.extend(expire_at.map(|at| ("expire_at".to_owned(), Value::from(at.to_string()))));
            return self.output.json(&fields);
        }
        let mut line = format!("{commit_ts}\t{}\t{}", time_of(*commit_ts), if is_deleted { "delete" } else { "put\t" });
        line.extend(value.as_ref().map(|value| notation.format(value)));
        line.extend(
            expire_at.map(|at| format!("\t{} {}", if at > self.now { "expires" } else { "expired" }, time_of(at))),
        );
        line.extend(object.map(|object| format!("\t{}", objects::text(object))));
        self.output.line(&line)
    }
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
        let mut refused = self.oldest.raw();
        let mut readable = self.client.now().await?.raw();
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
