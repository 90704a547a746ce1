//! A connection to either side, which is opened again after a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{Error, Reason};
use drover_resp::{Client, Reply};

use super::endpoint::Endpoint;
use super::inventory::DATABASES;
use super::reply::{self, Result, Words, bulk, integer, items, number, refusal, size, words};
use crate::Monitor;

/// How many keys are handled together.
pub const PAGE_KEYS: usize = 100;
/// One round trip carries about this much at most, so that it fits the timeout.
const ROUND_WORDS: usize = 10_000;
const ROUND_BYTES: usize = 4 << 20;
/// The codes of the errors that a retry can overcome.
const TEMPORARY: [&str; 3] = ["TRYAGAIN", "LOADING", "BUSY"];
/// Expiries are copied as points in time, so a larger difference between the clocks would distort short TTLs.
pub const MAX_SKEW_MS: i64 = 60_000;
pub const SKEWED: &str = "has a clock that is over a minute from Drover's, which would change TTLs; correct it";

/// The fields of `INFO`.
pub type Info = BTreeMap<String, String>;

pub struct Key {
    pub name: Bytes,
    /// The reply to `TYPE`.
    pub kind: String,
    /// In Unix milliseconds.
    pub expire_at: Option<i64>,
}

impl Key {
    pub fn exists(&self) -> bool {
        self.kind != "none"
    }

    pub fn command(&self, verb: &'static str, args: Words) -> Words {
        command(verb, &self.name, args)
    }
}

pub fn command(verb: &'static str, name: &Bytes, args: Words) -> Words {
    verb.split(' ').map(Bytes::from).chain([name.clone()]).chain(args).collect()
}

pub struct Server {
    pub endpoint: Endpoint,
    /// Before Redis 7.0, an expiry is the sum of two readings.
    pub has_exact_expiry: bool,
    pub timeout: Duration,
    db: u32,
    /// With the database that it has selected.
    client: Option<(Client, u32)>,
}

impl Server {
    /// This does not retry, so a wrong argument fails at once.
    pub async fn connect(endpoint: Endpoint, timeout: Duration) -> Result<Self> {
        let mut server = Self { endpoint, has_exact_expiry: false, timeout, db: 0, client: None };
        let replies = server.pipeline(&[words(["PEXPIRETIME", "key"])]).await?;
        server.has_exact_expiry = matches!(replies[..], [Reply::Integer(_)]);
        Ok(server)
    }

    pub fn select(&mut self, db: u32) {
        self.db = db;
    }

    async fn exchange(&mut self, commands: &[Words]) -> Result<Vec<Reply>> {
        let mut client = match self.client.take() {
            Some((client, db)) if db == self.db => Ok(client),
            Some((client, _)) => self.selected(client).await,
            None => self.open().await,
        }?;
        let replies = self.timed(client.pipeline(commands)).await?;
        self.client = Some((client, self.db));
        Ok(replies)
    }

    /// An error that concerns only one command is returned as its reply.
    async fn pipeline(&mut self, commands: &[Words]) -> Result<Vec<Reply>> {
        let replies = self.exchange(commands).await?;
        let is_general = |error: &String| reply::code(error) != "ERR" && !reply::is_race(error);
        let Some(error) = replies.iter().filter_map(reply::error).find(is_general) else { return Ok(replies) };
        self.client = None;
        Err(self.refused(&error))
    }

    /// Like [`Server::pipeline`], in as many round trips as the size takes.
    pub async fn send(&mut self, commands: &[Words]) -> Result<Vec<Reply>> {
        let mut replies = Vec::new();
        let mut words = 0;
        let mut bytes = 0;
        for (index, command) in commands.iter().enumerate() {
            words += command.len();
            bytes += size(command);
            if words >= ROUND_WORDS || bytes >= ROUND_BYTES || index + 1 == commands.len() {
                replies.extend(self.pipeline(&commands[replies.len()..=index]).await?);
                words = 0;
                bytes = 0;
            }
        }
        Ok(replies)
    }

    /// A reply is `None` if its key has changed or gone.
    pub async fn read(&mut self, commands: &[Words]) -> Result<Vec<Option<Reply>>> {
        let replies = self.send(commands).await?;
        let check = |reply| match reply::error(&reply) {
            None => Ok(Some(reply)),
            Some(error) if reply::is_race(&error) => Ok(None),
            Some(error) => Err(self.refused(&error)),
        };
        replies.into_iter().map(check).collect()
    }

    /// Like [`Server::pipeline`], but fails for any error.
    pub async fn call_all(&mut self, commands: &[Words]) -> Result<Vec<Reply>> {
        let replies = self.pipeline(commands).await?;
        replies.iter().find_map(reply::error).map_or(Ok(replies), |error| Err(self.refused(&error)))
    }

    pub async fn call<const N: usize>(&mut self, command: [&str; N]) -> Result<Reply> {
        Ok(self.call_all(&[words(command)]).await?.remove(0))
    }

    pub async fn info(&mut self, section: &str) -> Result<Info> {
        parse_info(&self.call(["INFO", section]).await?)
    }

    /// `None` if the server hides `CONFIG`, as hosted ones do.
    pub async fn setting(&mut self, name: &str) -> Option<String> {
        self.call(["CONFIG", "GET", name]).await.and_then(|found| reply::text(&reply::pair(&found)?[1])).ok()
    }

    pub async fn now_ms(&mut self) -> Result<i64> {
        time_ms(&self.call(["TIME"]).await?)
    }

    /// Returns the next cursor, and some names.
    pub async fn scan(&mut self, cursor: u64) -> Result<(u64, Vec<Bytes>)> {
        let page = self.call(["SCAN", &cursor.to_string(), "COUNT", &PAGE_KEYS.to_string()]).await?;
        let [cursor, names] = reply::pair(&page)?;
        let names = items(names)?.iter().map(bulk).collect::<Result<BTreeSet<_>>>()?;
        Ok((number(cursor)?, names.into_iter().collect()))
    }

    /// Empties all of Drover's databases. If they are too large for one flush, it deletes a page of keys at a time.
    pub async fn delete_all(&mut self) -> Result<()> {
        match reply::error(&self.pipeline(&[words(["FLUSHALL"])]).await?[0]) {
            None => return Ok(()),
            Some(error) if error.starts_with("ERR too many keys") => {}
            Some(error) => return Err(self.refused(&error)),
        }
        for db in DATABASES {
            self.select(db);
            let mut cursor = Some(0);
            while let Some(position) = cursor {
                let (next, names) = self.scan(position).await?;
                if !names.is_empty() {
                    self.call_all(&[words(["UNLINK"]).into_iter().chain(names).collect()]).await?;
                }
                cursor = Some(next).filter(|next| *next != 0);
            }
        }
        self.select(0);
        // This also drops the popped jobs that could still return.
        self.call(["FLUSHALL"]).await.map(drop)
    }

    pub async fn describe(&mut self, names: Vec<Bytes>) -> Result<Vec<Key>> {
        let verbs: &[_] = if self.has_exact_expiry { &["TYPE", "PEXPIRETIME"] } else { &["TYPE", "PTTL", "TIME"] };
        let command = |verb: &'static str, name: &Bytes| {
            if verb == "TIME" { words([verb]) } else { vec![verb.into(), name.clone()] }
        };
        let commands = names.iter().flat_map(|name| verbs.iter().map(move |verb| command(verb, name)));
        let replies = self.call_all(&commands.collect::<Vec<_>>()).await?;
        let key = |(name, replies): (Bytes, &[Reply])| {
            let ms = integer(&replies[1])?;
            let since = replies.get(2).map_or(Ok(0), time_ms)?;
            // The key may have expired between the two commands.
            let kind = if ms == -2 { "none".to_owned() } else { reply::text(&replies[0])? };
            Ok(Key { name, kind, expire_at: (ms >= 0).then_some(since.saturating_add(ms)) })
        };
        names.into_iter().zip(replies.chunks(verbs.len())).map(key).collect()
    }

    pub async fn open(&self) -> Result<Client> {
        let mut client = self.timed(self.endpoint.open()).await?;
        let login = &self.endpoint.login;
        if !login.is_empty()
            && let Some(error) =
                reply::error(&self.timed(client.call([&b"AUTH".into()].into_iter().chain(login))).await?)
        {
            // The rest of the error may repeat the password.
            return Err(self.refused(&format!("{} authentication failed", reply::code(&error))));
        }
        self.selected(client).await
    }

    async fn selected(&self, mut client: Client) -> Result<Client> {
        let selected = self.timed(client.call(["SELECT", &self.db.to_string()])).await?;
        reply::error(&selected).map_or(Ok(client), |error| Err(self.refused(&error)))
    }

    pub async fn timed<T>(&self, response: impl Future<Output = Result<T, impl Display>>) -> Result<T> {
        let why = match tokio::time::timeout(self.timeout, response).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response within --timeout".to_owned(),
        };
        Err(Error::definite(Reason::Unavailable, format!("cannot reach {}: {why}", self.endpoint)))
    }

    pub fn refused(&self, error: &str) -> Error {
        let message = format!("{} replied: {error}", self.endpoint);
        if TEMPORARY.contains(&reply::code(error)) {
            Error::definite(Reason::Unavailable, message)
        } else {
            refusal(message)
        }
    }
}

/// Settings are not copied, and without this one subscribers would silently get nothing.
pub async fn warn_of_notifications(source: &mut Server, target: &mut Server, monitor: &dyn Monitor) {
    let name = "notify-keyspace-events";
    let wanted = source.setting(name).await;
    let found = target.setting(name).await;
    if let Some(events) = wanted.filter(|events| !events.is_empty() && Some(events) != found.as_ref()) {
        monitor.warn(&format!("settings are not copied; run `CONFIG SET {name} {events}` on the target"));
    }
}

pub fn parse_info(reply: &Reply) -> Result<Info> {
    let text = reply::text(reply)?;
    Ok(text.lines().filter_map(|line| line.split_once(':')).map(|(name, value)| (name.into(), value.into())).collect())
}

pub fn time_ms(time: &Reply) -> Result<i64> {
    let [seconds, micros] = reply::pair(time)?;
    Ok(number::<i64>(seconds)?.saturating_mul(1000).saturating_add(number::<i64>(micros)? / 1000))
}
