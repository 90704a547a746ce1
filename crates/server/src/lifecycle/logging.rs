use std::io::{self, IsTerminal, Write};

use drover_config::{Log, LogFormat};
use drover_types::{escape_controls, escape_json_controls};
use tracing::{Level, Metadata};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{FilterExt, filter_fn};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{self, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, Layer, Registry};

use super::stderr::{self, Stderr};
use super::warnings::KeepWarnings;

/// A failure to initialize logging.
#[derive(Debug, thiserror::Error)]
#[error("cannot initialize logging: {0}")]
pub struct LoggingError(#[from] TryInitError);

/// Sends log events to standard error, one per line, with control characters escaped. Call it once per process.
/// Lines that the reader does not take in time are dropped; see also [`finish_log`](super::finish_log).
///
/// # Errors
/// If logging is already initialized.
pub fn start_logging(log: &Log) -> Result<(), LoggingError> {
    let filter: EnvFilter = log.filter.to_env_filter();
    let layer = layer(&log.format, io::stderr().is_terminal(), || Stderr).and_then(KeepWarnings);
    // Without a hint, the combined filter would lose the maximum level of the configured one.
    tracing_subscriber::registry()
        .with(layer.with_filter(filter.and(filter_fn(is_informative).with_max_level_hint(Level::TRACE))))
        .try_init()?;
    stderr::start();
    Ok(())
}

/// Rejects the only error of openraft's heartbeat worker: that Raft stopped while a heartbeat was in flight. That is
/// normal on the leader of a removed group, and a replica that fails logs the cause itself.
fn is_informative(event: &Metadata<'_>) -> bool {
    *event.level() != Level::ERROR || event.target() != "openraft::core::heartbeat::worker"
}

fn layer<W: Write + 'static>(
    format: &LogFormat,
    colours: bool,
    sink: impl Fn() -> W + Send + Sync + 'static,
) -> Box<dyn Layer<Registry> + Send + Sync> {
    match format {
        LogFormat::Text => fmt::layer().fmt_fields(EscapedFields).with_writer(sink).with_ansi(colours).boxed(),
        LogFormat::Json => fmt::layer().json().flatten_event(true).with_writer(move || EscapedJson(sink())).boxed(),
    }
}

/// Formats the message and the fields of events and spans, which may hold text from clients.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape_controls(&text, &[]))
    }
}

/// Receives one whole event per write.
struct EscapedJson<W>(W);

impl<W: Write> Write for EscapedJson<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.write_all(escape_json_controls(&String::from_utf8_lossy(event)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_that_outlives_its_replica_is_no_error() {
        let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(filter_fn(is_informative)));
        assert!(!tracing::enabled!(target: "openraft::core::heartbeat::worker", Level::ERROR));
        assert!(tracing::enabled!(target: "openraft::core::heartbeat::worker", Level::WARN));
        assert!(tracing::enabled!(target: "openraft::core::raft_core", Level::ERROR));
    }

    #[test]
    fn control_characters_never_reach_the_log() {
        let actor = "zoë\n\r\x1b[2J\x7f\u{9b}\u{202e}\u{2028}";
        let [text, json] = [LogFormat::Text, LogFormat::Json].map(|format| {
            let (file, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
            let layer = layer(&format, false, move || file.try_clone().unwrap());
            tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
                tracing::info_span!("request", %actor).in_scope(|| tracing::info!(%actor, "by {actor}"));
            });
            std::fs::read_to_string(path).unwrap()
        });
        for log in [&text, &json] {
            assert!(!log.strip_suffix('\n').unwrap().contains(drover_types::is_control), "{log:?}");
        }
        assert_eq!(text.matches(r"zoë\x0a\x0d").count(), 3, "{text}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["actor"], actor);
    }
}
