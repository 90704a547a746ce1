//! Keeps the process's last warnings and errors for `drover debug bundle`, without anything that could hold a value.

use std::collections::VecDeque;
use std::fmt::{Debug, Write};
use std::time::SystemTime;

use drover_types::escape_controls;
use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Each log statement keeps its own last lines, so a flood cannot displace its cause.
const LINES_PER_STATEMENT: usize = 20;
const LINE_BYTES: usize = 2_048;
/// The fields in which Drover logs a client's key, or a message that may hold one and its value.
const OMITTED_FIELDS: [&str; 4] = ["answer", "reply", "key", "panic"];

static RECENT: Mutex<VecDeque<(Identifier, String)>> = Mutex::new(VecDeque::new());

/// The kept lines, oldest first.
pub(crate) fn recent_warnings() -> String {
    RECENT.lock().iter().flat_map(|(_, line)| [line.as_str(), "\n"]).collect()
}

pub(super) struct KeepWarnings;

impl<S: Subscriber> Layer<S> for KeepWarnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() > Level::WARN {
            return;
        }
        let statement = event.metadata().callsite();
        let line = format(event);
        let mut recent = RECENT.lock();
        if let Some(oldest) =
            (0..recent.len()).rev().filter(|at| recent[*at].0 == statement).nth(LINES_PER_STATEMENT - 1)
        {
            recent.remove(oldest);
        }
        recent.push_back((statement, line));
    }
}

fn format(event: &Event<'_>) -> String {
    let source = event.metadata();
    let time = humantime::format_rfc3339_millis(SystemTime::now());
    let mut line = format!("{time} {} {}:", source.level(), source.target());
    // A library may print whole log entries.
    if !source.target().starts_with("drover") {
        return line + " (see the node's log)";
    }
    event.record(&mut |field: &Field, value: &dyn Debug| {
        // Only the value's own formatting can fail.
        let _ = match field.name() {
            "message" => write!(line, " {value:?}"),
            name if OMITTED_FIELDS.contains(&name) => write!(line, " {name}=(omitted)"),
            name => write!(line, " {name}={value:?}"),
        };
    });
    escape_controls(&line[..line.floor_char_boundary(LINE_BYTES)], &[]).into_owned()
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_flood_displaces_only_itself_and_no_value_is_kept() {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(KeepWarnings), || {
            tracing::error!(target: "drover_server", reply = "planted", group = 7, "the\ncause");
            tracing::error!(target: "openraft::core", "entry planted");
            tracing::info!(target: "drover_server", "planted");
            (0..100).for_each(|number| tracing::warn!(target: "drover_server", number, "flood"));
        });
        let kept = recent_warnings();
        assert!(kept.contains(r"the\x0acause reply=(omitted) group=7") && kept.contains("openraft::core"), "{kept}");
        assert!(!kept.contains("planted") && kept.contains("number=99"), "{kept}");
        assert_eq!(kept.matches("flood").count(), LINES_PER_STATEMENT);
    }
}
