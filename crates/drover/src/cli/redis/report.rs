//! Prints the result of an import or an export.

use std::io;

use drover_transfer::redis::{Finding, ImportOptions, Report};
use serde_json::{Value, json};

use crate::cli::{Exit, Global, Output};

pub const REPEAT_EXPORT: &str = "empty the target with FLUSHALL, and repeat the export";

/// What a report means for the user.
pub struct Verdict {
    exit: Exit,
    /// The field `state` of the JSON.
    state: &'static str,
    summary: String,
}

impl Verdict {
    pub fn of_import(report: &Report, options: &ImportOptions) -> Self {
        let Some(keys) = report.keys else {
            let advice = match report.omitted.iter().find(|finding| options.follow && finding.concerns_keys()) {
                None => "pass --allow-partial",
                Some(Finding { key: None, .. }) => "move it to a lower database",
                Some(_) => "pass --skip-key for each key",
            };
            let summary = format!("Drover cannot store what is listed; nothing was changed; remove it, or {advice}");
            return Self { exit: Exit::Refused, state: "refused", summary };
        };
        let done = format!("imported and verified {keys} keys");
        if !report.different.is_empty() {
            let advice = "stop the clients of both, and repeat the import with --replace and --to";
            Self { exit: Exit::No, state: "different", summary: format!("the copy differs from the source; {advice}") }
        } else if report.omitted.is_empty() && report.skipped.is_empty() {
            Self { exit: Exit::Done, state: "imported", summary: format!("{done}; point the clients at Drover") }
        } else {
            let exit = if report.omitted.iter().all(|finding| options.allows(finding)) { Exit::Done } else { Exit::No };
            Self { exit, state: "partial", summary: format!("{done}, without what is listed") }
        }
    }

    pub fn of_export(report: &Report) -> Self {
        if !report.different.is_empty() {
            let summary =
                format!("the copy differs from Drover; stop the clients of both and any eviction, {REPEAT_EXPORT}");
            Self { exit: Exit::No, state: "different", summary }
        } else if !report.omitted.is_empty() {
            let summary = format!("the target refused what is listed; correct that, {REPEAT_EXPORT}");
            Self { exit: Exit::No, state: "partial", summary }
        } else {
            let keys = report.keys.unwrap_or(0);
            let summary = format!("exported and verified {keys} keys; point the clients at Redis");
            Self { exit: Exit::Done, state: "exported", summary }
        }
    }

    /// Prints the findings of `report` and the summary, and returns the exit code.
    pub fn print(&self, global: &Global, report: &Report, output: &mut Output) -> io::Result<Exit> {
        let printed = if global.json { output.json(&self.json(global, report)) } else { self.text(report, output) };
        self.exit.after_printing(printed.and_then(|()| output.flush()))
    }

    fn json(&self, global: &Global, report: &Report) -> Value {
        let object = |finding: &Finding| {
            let key = finding.key.as_ref().map(|key| global.notation().format(key));
            json!({ "db": finding.db, "key": key, "what": finding.what })
        };
        let omitted = Vec::from_iter(report.omitted.iter().chain(&report.skipped).map(object));
        let different = Vec::from_iter(report.different.iter().map(object));
        let keys = report.keys.unwrap_or(0);
        json!({
            "state": self.state, "message": self.summary, "keys": keys, "omitted": omitted, "different": different,
        })
    }

    fn text(&self, report: &Report, output: &mut Output) -> io::Result<()> {
        let lists = [("skipped", &report.skipped), ("cannot copy", &report.omitted), ("differs", &report.different)];
        for (label, findings) in lists {
            findings.iter().try_for_each(|finding| output.line(&format!("{label}: {finding}")))?;
        }
        output.line(&self.summary)
    }
}
