//! An engine wrapper that uses the durability mark to detect data loss at the end of the log.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use drover_guards::{self as guards, Guard};
use drover_rafttypes::Entry;
use drover_types::GroupId;
use parking_lot::Mutex;

use super::mark::{Mark, RewrittenEnd};
use super::{Change, LogEngine, LogFile, RaftEngineLog, Recovered};
use crate::error::{LogError, Place};
use crate::options::LogOptions;

/// A [`RaftEngineLog`] together with its durability [`Mark`].
pub struct MarkedEngine {
    engine: RaftEngineLog,
    dir: PathBuf,
    mark: Mark,
    batches: AtomicU64,
    rewritten: Mutex<RewrittenEnd>,
}

impl MarkedEngine {
    /// Opens the engine and checks the recovered log against the mark.
    ///
    /// # Errors
    /// [`LogError::CutOff`] if durable batches are missing from the end of the log, [`LogError::Corrupt`] if the mark
    /// is corrupt or missing, or any error of [`RaftEngineLog::open`].
    pub fn open(dir: &Path, options: &LogOptions) -> Result<Self, LogError> {
        let recorded = Mark::open(dir)?;
        if guards::on(Guard::LogEndNoted)
            && let Some(mark) = &recorded
        {
            check_rewritten(dir, mark.rewritten, RaftEngineLog::rewritten_end(dir)?)?;
        }
        let engine = RaftEngineLog::open(dir, options)?;
        let found = engine.last_batch()?;
        let mark = match recorded {
            Some(mark) if found < mark.batch && guards::on(Guard::LogEndNoted) => {
                return Err(LogError::CutOff { place: engine.end(), found, durable: mark.batch });
            }
            Some(mark) => mark,
            None if found == 0 => Mark::create(dir)?,
            None => return Err(LogError::corrupt(Place::file(dir), "the DURABLE file is missing")),
        };
        let rewritten = Mutex::new(mark.rewritten);
        Ok(Self { engine, dir: dir.to_owned(), mark, rewritten, batches: AtomicU64::new(found) })
    }
}

fn check_rewritten(dir: &Path, recorded: RewrittenEnd, found: RewrittenEnd) -> Result<(), LogError> {
    if found >= recorded {
        return Ok(());
    }
    let path = dir.join(format!("{:016}.rewrite", recorded.file));
    if found.file < recorded.file {
        return Err(LogError::corrupt(Place::file(&path), "the file is missing"));
    }
    let detail = format!("the file is corrupt or truncated here, but was durable up to byte {}", recorded.offset);
    Err(LogError::corrupt(Place::at(&path, found.offset), detail))
}

impl LogEngine for MarkedEngine {
    fn write(&self, changes: &[(GroupId, Change)]) -> Result<u64, LogError> {
        let number = self.batches.fetch_add(1, Ordering::Relaxed) + 1;
        let bytes = self.engine.write(changes, number)?;
        self.mark.record_batch(number)?;
        Ok(bytes)
    }

    fn read(&self, group: GroupId, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        self.engine.read(group, range, max_bytes)
    }

    fn groups(&self) -> Result<Vec<GroupId>, LogError> {
        self.engine.groups()
    }

    fn recover(&self, group: GroupId) -> Result<Recovered, LogError> {
        self.engine.recover(group)
    }

    fn reclaim(&self) -> Result<Vec<GroupId>, LogError> {
        let blocking_groups = self.engine.reclaim()?;
        // Damage shortens the intact part of a file. A mark that followed it would hide the loss from the next start.
        let mut rewritten = self.rewritten.lock();
        match RaftEngineLog::rewritten_end(&self.dir) {
            Ok(end) => *rewritten = end.max(*rewritten),
            // A mark that lags only detects less, which is no reason to stop the log. The next round catches up.
            Err(error) => tracing::warn!(%error, "cannot find the end of the rewritten entries"),
        }
        self.mark.record_rewritten(*rewritten)?;
        Ok(blocking_groups)
    }

    fn files(&self) -> Vec<LogFile> {
        self.engine.files()
    }

    fn set_short_of_space(&self, is_short: bool) {
        self.engine.set_short_of_space(is_short);
    }
}
