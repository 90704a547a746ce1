//! The passes over all keys. Each handles one page at a time, and repeats a page after a temporary failure.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_client::Reason;
use drover_resp::Reply;
use indicatif::ProgressBar;

use super::reader::{MAX_PIECE_BYTES, Piece, Reader};
use super::reply::{self, Result, Words, field, integer, words};
use super::server::{Key, Server};
use crate::cli::importing::retry;

/// One round trip to the target carries about this much at most, so that it fits the timeout.
const ROUND_WORDS: usize = 10_000;
const ROUND_BYTES: usize = 4 << 20;
/// The error of an expiry that was read as a TTL.
const EXPIRY_TOLERANCE_MS: i64 = 1000;
/// Drover's timestamps end a little later, in the year 4199.
const LAST_EXPIRY_MS: i64 = 70_000_000_000_000;
/// The error of `XINFO` for a stream that has expired.
const NO_SUCH_KEY: &str = "ERR no such key";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// Finds what Drover has no type for.
    Survey,
    /// Finds the keys that Drover refuses, and leaves no part of them.
    Copy,
    /// Finds the keys of the source that differ in the target.
    Verify,
    /// Finds the keys that only the target has.
    Count,
}

/// What is wrong with each key of a page.
type Findings = BTreeMap<Bytes, String>;

#[derive(Default)]
pub struct Outcome {
    pub keys: usize,
    /// By database and key.
    pub findings: BTreeMap<(u32, Bytes), String>,
}

pub struct Import {
    pub source: Server,
    pub target: Server,
    pub databases: Vec<u32>,
    /// The target's `limits.value_bytes`.
    pub value_bytes: usize,
    pub bar: ProgressBar,
}

pub fn is_temporary(error: &drover_client::Error) -> bool {
    error.reason == Reason::Unavailable
}

fn size(command: &Words) -> usize {
    command.iter().map(Bytes::len).sum()
}

impl Import {
    pub async fn run(&mut self, pass: Pass) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        for db in self.databases.clone() {
            self.source.select(db);
            self.target.select(db);
            let mut next = Some(0);
            while let Some(cursor) = next {
                let (cursor, keys, findings) = retry(is_temporary, async || self.page(pass, cursor).await).await?;
                outcome.keys += keys;
                outcome.findings.extend(findings.into_iter().map(|(name, why)| ((db, name), why)));
                self.bar.inc(keys as u64);
                next = (cursor != 0).then_some(cursor);
            }
        }
        Ok(outcome)
    }

    async fn page(&mut self, pass: Pass, cursor: u64) -> Result<(u64, usize, Findings)> {
        let side = if pass == Pass::Count { &mut self.target } else { &mut self.source };
        let (cursor, keys) = side.scan(cursor).await?;
        let findings = match pass {
            Pass::Survey => self.survey(&keys).await?,
            Pass::Copy => self.copy(&keys).await?,
            Pass::Verify => self.verify(&keys).await?,
            Pass::Count => self.extra(&keys).await?,
        };
        Ok((cursor, keys.len(), findings))
    }

    async fn survey(&mut self, keys: &[Key]) -> Result<Findings> {
        let foreign = keys.iter().filter(|key| Reader::new(key).is_none());
        let mut findings: Findings = foreign.map(|key| (key.name.clone(), format!("its type {}", key.kind))).collect();
        let streams = keys.iter().filter(|key| key.kind == "stream");
        let commands = streams.clone().map(|key| key.command("XINFO STREAM", Vec::new())).collect();
        for (key, info) in streams.zip(self.read(commands).await?) {
            if info.map_or(Ok(0), |info| integer(field(&info, "groups")?))? > 0 {
                findings.insert(key.name.clone(), "its consumer groups".to_owned());
            }
        }
        Ok(findings)
    }

    async fn copy(&mut self, keys: &[Key]) -> Result<Findings> {
        // A page may be repeated, and SCAN may return a key again.
        let delete = |key: &Key| key.command("DEL", Vec::new());
        self.target.call_all(&keys.iter().map(delete).collect::<Vec<_>>()).await?;
        let (mut readers, mut refused) = (keys.iter().filter_map(Reader::new).collect(), Findings::new());
        while let Some(pieces) = self.pieces(&mut readers, &refused).await? {
            let mut writes: Vec<_> = pieces.into_iter().flat_map(|(_, piece)| piece.writes).collect();
            // The target would close the connection for a command that is far too large.
            for write in writes.extract_if(.., |write| size(write) > self.value_bytes + MAX_PIECE_BYTES) {
                refused.insert(write[1].clone(), "an element exceeds limits.value_bytes".to_owned());
            }
            for (write, reply) in writes.iter().zip(self.send(&writes).await?) {
                if let Some(error) = reply::error(&reply) {
                    refused.entry(write[1].clone()).or_insert(error);
                }
            }
        }
        // The expiry comes last. A key that expired between two pieces would otherwise come back without one.
        let finish = |key: &Key| match refused.contains_key(&key.name) {
            true => Some(delete(key)),
            false => key.expire_at.map(|at| key.command("PEXPIREAT", words([at]))),
        };
        self.target.call_all(&keys.iter().filter_map(finish).collect::<Vec<_>>()).await?;
        Ok(refused)
    }

    async fn verify(&mut self, keys: &[Key]) -> Result<Findings> {
        let mut readers: Vec<_> = keys.iter().filter_map(Reader::new).collect();
        let copies = self.target.describe(readers.iter().map(|reader| reader.key.name.clone()).collect()).await?;
        let tolerance = if self.source.has_exact_expiry { 0 } else { EXPIRY_TOLERANCE_MS };
        let end = |key: &Key| key.expire_at.map_or(i64::MAX, |at| at.min(LAST_EXPIRY_MS));
        let mut findings = Findings::new();
        for (Reader { key, .. }, copy) in readers.iter().zip(copies) {
            if copy.kind != key.kind {
                findings.insert(copy.name, format!("its type is {} instead of {}", copy.kind, key.kind));
            } else if (end(&copy) - end(key)).abs() > tolerance {
                findings.insert(copy.name, "its expiry differs".to_owned());
            }
        }
        while let Some(pieces) = self.pieces(&mut readers, &findings).await? {
            let probes: Vec<_> = pieces.iter().map(|(_, piece)| piece.probe.clone()).collect();
            for ((name, piece), found) in pieces.into_iter().zip(self.send(&probes).await?) {
                if !piece.matches(&found) {
                    findings.insert(name, reply::error(&found).unwrap_or("its value differs".to_owned()));
                }
            }
        }
        self.without_expired(keys, findings).await
    }

    async fn extra(&mut self, keys: &[Key]) -> Result<Findings> {
        let originals = self.source.describe(keys.iter().map(|key| key.name.clone()).collect()).await?;
        let missing = originals.into_iter().filter(|key| !key.exists());
        self.without_expired(keys, missing.map(|key| (key.name, "the source lacks it".to_owned())).collect()).await
    }

    /// A key may differ once its expiry has passed on either clock.
    async fn without_expired(&mut self, keys: &[Key], mut findings: Findings) -> Result<Findings> {
        if !findings.is_empty() {
            let now = self.source.now_ms().await?.max(self.target.now_ms().await?);
            for key in keys.iter().filter(|key| key.expire_at.is_some_and(|at| at - EXPIRY_TOLERANCE_MS <= now)) {
                findings.remove(&key.name);
            }
        }
        Ok(findings)
    }

    /// Reads on in each key that has no finding yet. `None` at the end.
    async fn pieces(&mut self, readers: &mut Vec<Reader<'_>>, found: &Findings) -> Result<Option<Vec<(Bytes, Piece)>>> {
        readers.retain(|reader| !reader.is_done && !found.contains_key(&reader.key.name));
        let (replies, mut pieces) = (self.read(readers.iter().map(Reader::request).collect()).await?, Vec::new());
        for (reader, reply) in readers.iter_mut().zip(replies) {
            match reply {
                Some(reply) => {
                    pieces.extend(reader.advance(reply)?.into_iter().map(|one| (reader.key.name.clone(), one)))
                }
                None => reader.is_done = true,
            }
        }
        Ok((!readers.is_empty()).then_some(pieces))
    }

    /// A reply is `None` if its key no longer exists.
    async fn read(&mut self, commands: Vec<Words>) -> Result<Vec<Option<Reply>>> {
        let replies = self.source.pipeline(&commands).await?;
        let check = |reply| match reply::error(&reply).as_deref() {
            None => Ok(Some(reply)),
            Some(NO_SUCH_KEY) => Ok(None),
            Some(error) => Err(self.source.refused(error)),
        };
        replies.into_iter().map(check).collect()
    }

    async fn send(&mut self, commands: &[Words]) -> Result<Vec<Reply>> {
        let (mut replies, mut words, mut bytes) = (Vec::new(), 0, 0);
        for (index, command) in commands.iter().enumerate() {
            words += command.len();
            bytes += size(command);
            if words >= ROUND_WORDS || bytes >= ROUND_BYTES || index + 1 == commands.len() {
                replies.extend(self.target.pipeline(&commands[replies.len()..=index]).await?);
                (words, bytes) = (0, 0);
            }
        }
        Ok(replies)
    }
}
