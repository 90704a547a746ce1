//! The passes over all keys. Each handles one page at a time, and repeats a page after a temporary failure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_resp::Reply;

use super::patch::{Patch, Stop};
use super::reader::{Piece, Reader, TOO_LARGE, is_oversized};
use super::reply::{self, Result, field, integer, words};
use super::report::{Finding, Report};
use super::server::{Key, PAGE_KEYS, Server};
use crate::retry::{is_temporary, retry};
use crate::{Monitor, show_key};

/// The error of an expiry that was read as a TTL.
const EXPIRY_TOLERANCE_MS: i64 = 1000;
/// Drover's timestamps end a little later, in the year 4199.
const LAST_EXPIRY_MS: i64 = 70_000_000_000_000;
/// A collection with more elements is patched while it changes, instead of being copied again.
const SMALL_ELEMENTS: i64 = 256;
const MAX_NAME_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// Finds what Drover has no type for.
    Survey,
    /// Finds what exceeds its limits.
    Measure,
    /// Finds the keys that Drover refuses, and leaves no part of them.
    Copy,
    /// Like `Copy`, but writes only what differs in large collections.
    Patch,
    /// Finds the keys of the source that differ in the target.
    Verify,
    /// Finds the keys that only the target has.
    Count,
}

/// A database and a name.
pub type Place = (u32, Bytes);
pub type Places = BTreeSet<Place>;
/// What is wrong with each key of a page.
type Findings = BTreeMap<Bytes, String>;

/// The result of a pass over one page of keys.
struct Page {
    keys: usize,
    findings: Findings,
}

#[derive(Default)]
pub struct Outcome {
    pub keys: usize,
    pub findings: BTreeMap<Place, String>,
}

impl Outcome {
    fn add(&mut self, db: u32, page: Page) {
        self.keys += page.keys;
        self.findings.extend(page.findings.into_iter().map(|(name, why)| ((db, name), why)));
    }
}

pub struct Copier<'m> {
    pub source: Server,
    pub target: Server,
    pub databases: BTreeSet<u32>,
    /// The target's `proto-max-bulk-len`, which in Drover is `limits.value_bytes`.
    pub value_bytes: usize,
    pub skew_ms: i64,
    /// The names to leave out, and where they were seen.
    pub skip: BTreeSet<Bytes>,
    pub skipped: Places,
    /// The types of the keys that only patches have written. A plain copy of a changing key has gaps that no patch would find.
    pub patched: BTreeMap<Place, String>,
    pub monitor: &'m dyn Monitor,
}

impl<'m> Copier<'m> {
    pub fn new(
        source: Server,
        target: Server,
        databases: BTreeSet<u32>,
        value_bytes: usize,
        skew_ms: i64,
        monitor: &'m dyn Monitor,
    ) -> Self {
        Self {
            source,
            target,
            databases,
            value_bytes,
            skew_ms,
            skip: BTreeSet::new(),
            skipped: Places::new(),
            patched: BTreeMap::new(),
            monitor,
        }
    }

    /// Copies all keys, and then compares them.
    pub async fn copy_and_compare(&mut self, report: &mut Report) -> Result<()> {
        let refused = self.run(Pass::Copy).await?.findings;
        let mut compared = self.compare(None).await?;
        compared.findings.retain(|place, _| !refused.contains_key(place));
        report.keys = Some(compared.keys);
        report
            .omitted
            .retain(|surveyed| surveyed.db.zip(surveyed.key.clone()).is_none_or(|place| !refused.contains_key(&place)));
        report.omitted.extend(refused.into_iter().map(Finding::from));
        report.different.extend(compared.findings.into_iter().map(Finding::from));
        Ok(())
    }

    pub async fn run(&mut self, pass: Pass) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        for db in self.databases.clone() {
            self.source.select(db);
            self.target.select(db);
            let mut next = Some(0);
            while let Some(cursor) = next {
                let (cursor, page) = retry(is_temporary, async || {
                    let side = if pass == Pass::Count { &mut self.target } else { &mut self.source };
                    let (cursor, names) = side.scan(cursor).await?;
                    Ok((cursor, self.page(pass, db, names).await?))
                })
                .await?;
                self.monitor.advance(page.keys as u64);
                outcome.add(db, page);
                next = (cursor != 0).then_some(cursor);
            }
        }
        Ok(outcome)
    }

    /// Like [`Copier::run`], for some keys, which need not exist.
    pub async fn run_on(&mut self, pass: Pass, places: &Places) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        let places = Vec::from_iter(places);
        for page in places.chunk_by(|a, b| a.0 == b.0).flat_map(|database| database.chunks(PAGE_KEYS)) {
            let db = page[0].0;
            let names = || page.iter().map(|place| place.1.clone()).collect();
            self.source.select(db);
            self.target.select(db);
            outcome.add(db, retry(is_temporary, async || self.page(pass, db, names()).await).await?);
        }
        Ok(outcome)
    }

    /// Compares some keys in both directions. Without `places`, it compares all, and counts those in the target.
    pub async fn compare(&mut self, places: Option<&Places>) -> Result<Outcome> {
        let (mut verified, mut counted) = match places {
            Some(places) => (self.run_on(Pass::Verify, places).await?, self.run_on(Pass::Count, places).await?),
            None => (self.run(Pass::Verify).await?, self.run(Pass::Count).await?),
        };
        counted.findings.append(&mut verified.findings);
        Ok(counted)
    }

    pub fn warn(&self, message: &str) {
        self.monitor.warn(message);
    }

    async fn page(&mut self, pass: Pass, db: u32, names: Vec<Bytes>) -> Result<Page> {
        let mut keys = self.source.describe(names).await?;
        let skipped = keys.extract_if(.., |key| self.skip.contains(&key.name));
        self.skipped.extend(skipped.filter(Key::exists).map(|key| (db, key.name)));
        keys.retain(|key| key.exists() || matches!(pass, Pass::Copy | Pass::Patch | Pass::Count));
        let findings = match pass {
            Pass::Survey => foreign(&keys),
            Pass::Measure => self.measure(&keys).await?,
            Pass::Copy | Pass::Patch => self.copy(pass, db, &keys).await?,
            Pass::Verify => self.verify(&keys).await?,
            Pass::Count => self.extra(&keys).await?,
        };
        Ok(Page { keys: keys.len(), findings })
    }

    async fn measure(&mut self, keys: &[Key]) -> Result<Findings> {
        let long = keys.iter().filter(|key| key.name.len() > MAX_NAME_BYTES);
        let mut findings: Findings = long.map(|key| (key.name.clone(), "its name exceeds 64 KiB".to_owned())).collect();
        let mut readers = keys.iter().filter_map(Reader::new).collect();
        while self.pieces(&mut readers, &findings).await?.is_some() {
            let large = readers.iter().filter(|reader| reader.row_bytes > self.value_bytes);
            findings.extend(large.map(|reader| (reader.key.name.clone(), TOO_LARGE.to_owned())));
        }
        for key in keys.iter().filter(|key| key.kind == "string" && key.name.len() <= MAX_NAME_BYTES) {
            if findings.contains_key(&key.name) && self.target.endpoint.is_drover() {
                findings.remove(&key.name);
                let name = show_key(&key.name);
                self.warn(&format!("key {name} is copied as a bitmap; SET cannot write more than limits.value_bytes"));
            }
        }
        Ok(findings)
    }

    /// The keys that are written one at a time, by a patch.
    async fn keys_to_patch(&mut self, pass: Pass, keys: &[Key]) -> Result<BTreeSet<Bytes>> {
        let mut names = with_groups(&mut self.source, keys).await?;
        let collections = keys.iter().filter(|key| pass == Pass::Patch && key.kind != "string").filter_map(Reader::new);
        let summaries: Vec<_> = collections.clone().map(|reader| reader.summary()).collect();
        for (reader, summary) in collections.zip(self.source.read(&summaries).await?) {
            if summary.map_or(Ok(0), |summary| integer(field(&summary, "length").unwrap_or(&summary)))? > SMALL_ELEMENTS
            {
                names.insert(reader.key.name.clone());
            }
        }
        Ok(names)
    }

    fn patch<'a>(&'a mut self, key: &'a Key) -> Patch<'a> {
        let Self { source, target, value_bytes, skew_ms, .. } = self;
        Patch { source, target, key, value_bytes: *value_bytes, skew_ms: *skew_ms, only_compares: false }
    }

    async fn copy(&mut self, pass: Pass, db: u32, keys: &[Key]) -> Result<Findings> {
        let to_patch = self.keys_to_patch(pass, keys).await?;
        let mut refused = foreign(keys);
        // A page may be repeated, and SCAN may return a key again.
        let delete = |key: &Key| key.command("DEL", Vec::new());
        let mut deletions = Vec::new();
        for key in keys {
            let place = (db, key.name.clone());
            if pass == Pass::Copy || !to_patch.contains(&key.name) || self.patched.get(&place) != Some(&key.kind) {
                self.patched.remove(&place);
                deletions.push(delete(key));
            }
        }
        self.target.call_all(&deletions).await?;
        for key in keys.iter().filter(|key| to_patch.contains(&key.name)) {
            self.patched.insert((db, key.name.clone()), key.kind.clone());
            match Box::pin(self.patch(key).run()).await {
                Ok(()) | Err(Stop::Differs) => {}
                Err(Stop::Refused(why)) => refused.extend([(key.name.clone(), why)]),
                Err(Stop::Failed(error)) => return Err(error),
            }
        }
        let readers = keys.iter().filter(|key| !to_patch.contains(&key.name)).filter_map(Reader::new);
        let mut readers = readers.map(|reader| reader.with_value_limit(self.value_bytes)).collect();
        while let Some(pieces) = self.pieces(&mut readers, &refused).await? {
            let mut writes: Vec<_> = pieces.into_iter().flat_map(|(_, piece)| piece.writes).collect();
            for write in writes.extract_if(.., |write| is_oversized(write, self.value_bytes)) {
                refused.insert(write[1].clone(), TOO_LARGE.to_owned());
            }
            for (write, reply) in writes.iter().zip(self.target.send(&writes).await?) {
                if let Some(error) = reply::error(&reply).filter(|error| !reply::is_race(error)) {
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
        let copies = self.target.describe(keys.iter().map(|key| key.name.clone()).collect()).await?;
        let tolerance =
            if self.source.has_exact_expiry && self.target.has_exact_expiry { 0 } else { EXPIRY_TOLERANCE_MS };
        let end = |key: &Key| key.expire_at.map_or(i64::MAX, |at| at.min(LAST_EXPIRY_MS));
        let mut findings = Findings::new();
        for (key, copy) in keys.iter().zip(copies) {
            if copy.kind != key.kind {
                findings.insert(copy.name, format!("its type is {} instead of {}", copy.kind, key.kind));
            } else if (end(&copy) - end(key)).abs() > tolerance {
                findings.insert(copy.name, "its expiry differs".to_owned());
            }
        }
        while let Some(mut pieces) = self.pieces(&mut readers, &findings).await? {
            for (name, _) in pieces.extract_if(.., |(_, piece)| is_oversized(&piece.probe, self.value_bytes)) {
                findings.insert(name, TOO_LARGE.to_owned());
            }
            let probes: Vec<_> = pieces.iter().map(|(_, piece)| piece.probe.clone()).collect();
            for ((name, piece), found) in pieces.into_iter().zip(self.target.send(&probes).await?) {
                if !piece.matches(&found) {
                    findings.insert(name, reply::error(&found).unwrap_or("its value differs".to_owned()));
                }
            }
        }
        let grouped = &with_groups(&mut self.source, keys).await? | &with_groups(&mut self.target, keys).await?;
        for key in keys.iter().filter(|key| grouped.contains(&key.name)) {
            if !findings.contains_key(&key.name) {
                match Box::pin(self.patch(key).compare_groups()).await {
                    Ok(()) => {}
                    Err(Stop::Failed(error)) => return Err(error),
                    Err(_) => findings.extend([(key.name.clone(), "its consumer groups differ".to_owned())]),
                }
            }
        }
        self.without_expired(keys, findings).await
    }

    async fn extra(&mut self, keys: &[Key]) -> Result<Findings> {
        let missing = keys.iter().filter(|key| !key.exists()).map(|key| key.name.clone());
        let mut copies = self.target.describe(missing.collect()).await?;
        copies.retain(Key::exists);
        let findings = copies.iter().map(|key| (key.name.clone(), "the source lacks it".to_owned())).collect();
        self.without_expired(&copies, findings).await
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
        let requests: Vec<_> = readers.iter().map(Reader::request).collect();
        let replies = self.source.read(&requests).await?;
        let mut pieces = Vec::new();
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
}

/// The keys of a module's type.
fn foreign(keys: &[Key]) -> Findings {
    let foreign = keys.iter().filter(|key| key.exists() && Reader::new(key).is_none());
    foreign.map(|key| (key.name.clone(), format!("its type {}", key.kind))).collect()
}

async fn with_groups(server: &mut Server, keys: &[Key]) -> Result<BTreeSet<Bytes>> {
    let streams = keys.iter().filter(|key| key.kind == "stream");
    let commands: Vec<_> = streams.clone().map(|key| key.command("XINFO GROUPS", Vec::new())).collect();
    let listed = streams.zip(server.read(&commands).await?);
    let grouped = listed.filter(|(_, groups)| matches!(groups, Some(Reply::Array(groups)) if !groups.is_empty()));
    Ok(grouped.map(|(key, _)| key.name.clone()).collect())
}
