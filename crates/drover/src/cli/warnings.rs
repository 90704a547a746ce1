//! Prints the warnings that libraries log, such as a catalog that cannot be compacted or a token file that cannot be
//! reread.

use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::notice;

/// Prints each later warning of this process as it happens.
pub fn show() {
    let subscriber = tracing_subscriber::registry().with(Notices).with(LevelFilter::WARN);
    tracing::subscriber::set_global_default(subscriber).expect("a process runs one command");
}

struct Notices;

impl<S: Subscriber> Layer<S> for Notices {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = String::new();
        if DefaultFields::new().format_fields(Writer::new(&mut text), event).is_ok() {
            notice(&format!("warning: {text}"));
        }
    }
}
