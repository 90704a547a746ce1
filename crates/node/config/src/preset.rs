//! Presets of the Raft timers. A preset only supplies the values of other settings, so the configuration has no field
//! for it.

use super::table::Setting;
use super::value::{Kind, SettingValue};

pub(super) const PRESET: Setting = Setting {
    path: "raft.preset",
    kind: Preset::KIND,
    default: Some("default"),
    example: None,
    required: false,
    range: None,
    doc: &[
        "Values for those of the next four settings that are not set. `zone` fails over sooner, and `regions`",
        "tolerates a round trip of 500 ms. Change it on all nodes, with a rolling restart.",
    ],
};

/// The settings that a preset supplies.
pub(super) const TIMERS: [&str; 4] =
    ["raft.heartbeat_ms", "raft.election_min_ms", "raft.election_max_ms", "raft.lease_margin_ms"];

/// The values of [`TIMERS`], or `None` for their defaults.
pub(super) struct Preset(pub Option<[&'static str; 4]>);

impl SettingValue for Preset {
    const KIND: Kind = Kind::Choice(&["default", "zone", "regions"]);

    fn from_text(text: &str) -> Result<Self, String> {
        match text {
            "default" => Ok(Self(None)),
            "zone" => Ok(Self(Some(["50ms", "100ms", "250ms", "50ms"]))),
            // Slower heartbeats would let followers with another preset start elections during a rolling restart.
            "regions" => Ok(Self(Some(["100ms", "750ms", "1500ms", "250ms"]))),
            _ => Err(format!("{text:?} is not a preset; use default, zone or regions")),
        }
    }
}
