//! The result of an import or an export.

use std::{fmt, io};

use bytes::Bytes;
use serde_json::json;

use super::args::ImportArgs;
use super::inventory::DATABASES;
use crate::cli::importing::show_key;
use crate::cli::{Exit, Global, Output};

/// Something that is not copied, or differs.
pub struct Finding {
    pub db: Option<u32>,
    pub key: Option<Bytes>,
    pub what: String,
}

impl Finding {
    pub fn concerns_keys(&self) -> bool {
        self.key.is_some() || self.db.is_some_and(|db| !DATABASES.contains(&db))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let db = self.db.map_or(String::new(), |db| format!("database {db}: "));
        let key = self.key.as_ref().map_or(String::new(), |key| format!("key {}: ", show_key(key)));
        write!(f, "{db}{key}{}", self.what)
    }
}

impl From<((u32, Bytes), String)> for Finding {
    fn from(((db, key), what): ((u32, Bytes), String)) -> Self {
        Self { db: Some(db), key: Some(key), what }
    }
}

#[derive(Default)]
pub struct Report {
    /// The keys in the target. `None` if the copy did not start.
    pub keys: Option<usize>,
    pub omitted: Vec<Finding>,
    /// The keys that `--skip-key` matched.
    pub skipped: Vec<Finding>,
    pub different: Vec<Finding>,
}

impl Report {
    pub fn print(&self, global: &Global, args: &ImportArgs, output: &mut Output) -> io::Result<Exit> {
        let done = format!("imported and verified {} keys", self.keys.unwrap_or(0));
        let advice = match self.omitted.iter().find(|finding| args.follow && finding.concerns_keys()) {
            None => "pass --allow-partial",
            Some(Finding { key: None, .. }) => "move it to a lower database",
            Some(_) => "pass --skip-key for each key",
        };
        let (exit, state, summary) = match self.keys {
            None => (
                Exit::Refused,
                "refused",
                &*format!("Drover cannot store what is listed; nothing was changed; remove it, or {advice}"),
            ),
            _ if !self.different.is_empty() => (
                Exit::No,
                "different",
                "the copy differs from the source; stop the clients of both, and repeat the import with --replace and --to",
            ),
            _ if self.omitted.is_empty() && self.skipped.is_empty() => {
                (Exit::Done, "imported", &*format!("{done}; point the clients at Drover"))
            }
            _ => (
                if self.omitted.iter().all(|finding| args.allows(finding)) { Exit::Done } else { Exit::No },
                "partial",
                &*format!("{done}, without what is listed"),
            ),
        };
        self.print_as(global, (exit, state, summary), output)
    }

    /// Prints the findings with a verdict: the exit code, the state in JSON, and a summary.
    pub fn print_as(&self, global: &Global, verdict: (Exit, &str, &str), output: &mut Output) -> io::Result<Exit> {
        let (exit, state, summary) = verdict;
        let printed = if global.json { self.json(global, state, summary, output) } else { self.text(summary, output) };
        exit.after_printing(printed.and_then(|()| output.flush()))
    }

    fn json(&self, global: &Global, state: &str, message: &str, output: &mut Output) -> io::Result<()> {
        let object = |Finding { db, key, what }: &Finding| json!({ "db": db, "key": key.as_ref().map(|key| global.notation().format(key)), "what": what });
        let omitted = Vec::from_iter(self.omitted.iter().chain(&self.skipped).map(object));
        let different = Vec::from_iter(self.different.iter().map(object));
        let keys = self.keys.unwrap_or(0);
        output.json(&json!({
            "state": state, "message": message, "keys": keys, "omitted": omitted, "different": different,
        }))
    }

    fn text(&self, summary: &str, output: &mut Output) -> io::Result<()> {
        for (label, findings) in
            [("skipped", &self.skipped), ("cannot copy", &self.omitted), ("differs", &self.different)]
        {
            findings.iter().try_for_each(|finding| output.line(&format!("{label}: {finding}")))?;
        }
        output.line(summary)
    }
}
