//! Builds responses from JSON text, because a tree of `serde_json::Value` is far larger.

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::Reply;
use crate::dynamotypes::{Item, Projection};

/// One JSON value as text.
pub(super) type Text = Box<RawValue>;

pub(super) fn text(value: &impl Serialize) -> Text {
    to_raw_value(value).expect("all maps have string keys")
}

pub(super) fn projected(item: &Item, projection: Option<&Projection>) -> Text {
    projection.map_or_else(|| text(item), |projection| text(&projection.apply(item)))
}

pub(super) fn bytes_of(text: Option<&Text>) -> usize {
    text.map_or(0, |text| text.get().len())
}

/// The members of a response so far, each after its `{` or `,`.
#[derive(Default)]
pub(super) struct Response(Vec<u8>);

impl Response {
    pub fn with(mut self, name: &'static str, value: impl Serialize) -> Self {
        for part in [if self.0.is_empty() { "{\"" } else { ",\"" }, name, "\":"] {
            self.0.extend(part.as_bytes());
        }
        serde_json::to_writer(&mut self.0, &value).expect("all maps have string keys");
        self
    }

    pub fn with_optional(self, name: &'static str, value: Option<impl Serialize>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    pub fn finish(mut self) -> Reply {
        if self.0.is_empty() {
            return Reply::empty();
        }
        self.0.push(b'}');
        self.0.into()
    }
}
