use std::io::{self, IsTerminal};

use tracing_subscriber::fmt;
use tracing_subscriber::util::TryInitError;
use tracing_subscriber::{EnvFilter, Layer, Registry, layer::SubscriberExt, util::SubscriberInitExt};

use crate::config::{Log, LogFormat};

/// A failure to initialize logging.
#[derive(Debug, thiserror::Error)]
#[error("cannot initialize logging: {0}")]
pub struct LoggingError(#[from] TryInitError);

/// Sends log events to standard error. Call it once per process.
///
/// # Errors
/// If logging is already initialized.
pub fn init_logging(log: &Log) -> Result<(), LoggingError> {
    let filter: EnvFilter = log.filter.to_env_filter();
    let layer: Box<dyn Layer<Registry> + Send + Sync> = match log.format {
        LogFormat::Text => fmt::layer().with_writer(io::stderr).with_ansi(io::stderr().is_terminal()).boxed(),
        LogFormat::Json => fmt::layer().json().flatten_event(true).with_writer(io::stderr).boxed(),
    };
    Ok(tracing_subscriber::registry().with(layer.with_filter(filter)).try_init()?)
}
