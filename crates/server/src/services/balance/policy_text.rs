//! The values of the balance policy as operators write them.

use std::time::Duration;

use bytesize::ByteSize;
use drover_catalog::{BalanceMode, LEADER_ZONES, PolicySetting, PolicyUnit};
use drover_types::Error;

use crate::services::invalid;

/// Maximum length of a name or a value.
const MAX_TEXT_BYTES: usize = 64;
/// The value that lets the planner derive a setting.
pub const AUTO: &str = "auto";

/// Parses a setting's name and value.
///
/// # Errors
/// `INVALID_ARGUMENT`, with the allowed names or values.
pub fn parse(name: &str, text: &str) -> Result<(PolicySetting, u64), Error> {
    if name.len().max(text.len()) > MAX_TEXT_BYTES {
        return Err(invalid(format!("a setting's name and value have at most {MAX_TEXT_BYTES} bytes each")));
    }
    let setting = PolicySetting::by_name(&name.replace('-', "_")).ok_or_else(|| {
        let names: Vec<&str> = PolicySetting::ALL.iter().map(|setting| setting.name()).chain([LEADER_ZONES]).collect();
        invalid(format!("there is no setting {name:?}; choose one of {}", names.join(", ")))
    })?;
    if text == AUTO && setting.is_derived_by(0) {
        return Ok((setting, 0));
    }
    let value = match setting.unit() {
        PolicyUnit::Mode => BalanceMode::ALL.iter().find(|mode| mode.name() == text).map(|mode| *mode as u64),
        PolicyUnit::Flag => text.parse::<bool>().ok().map(u64::from),
        PolicyUnit::Bytes => text.parse::<ByteSize>().ok().map(|size| size.0),
        PolicyUnit::Millis => humantime::parse_duration(text).ok().and_then(|time| time.as_millis().try_into().ok()),
        PolicyUnit::Rate => text.strip_suffix("/s").unwrap_or(text).parse().ok(),
        _ => text.parse().ok(),
    };
    let value = value.filter(|value| setting.range().contains(value)).ok_or_else(|| {
        let (low, high) = setting.range().into_inner();
        let low = format(setting, low);
        let high = format(setting, high);
        let allowed = match setting.unit() {
            PolicyUnit::Mode => "off, repair or full".to_owned(),
            PolicyUnit::Flag => "true or false".to_owned(),
            PolicyUnit::Millis => format!("a duration with a unit, from {low} to {high}"),
            _ if setting.is_derived_by(0) => format!("{AUTO}, or from {low} to {high}"),
            _ => format!("from {low} to {high}"),
        };
        invalid(format!("{} must be {allowed}, not {text:?}", setting.name()))
    })?;
    Ok((setting, value))
}

/// Formats a value so that [`parse`] reads it back exactly.
pub fn format(setting: PolicySetting, value: u64) -> String {
    let text = match setting.unit() {
        _ if setting.is_derived_by(value) => Some(AUTO.to_owned()),
        PolicyUnit::Mode => BalanceMode::ALL.iter().find(|mode| **mode as u64 == value).map(BalanceMode::to_string),
        PolicyUnit::Flag => Some((value != 0).to_string()),
        PolicyUnit::Bytes => [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")]
            .into_iter()
            .find(|(bits, _)| value.trailing_zeros() >= *bits)
            .map(|(bits, unit)| format!("{}{unit}", value >> bits)),
        PolicyUnit::Millis => Some(humantime::format_duration(Duration::from_millis(value)).to_string()),
        PolicyUnit::Rate => Some(format!("{value}/s")),
        _ => None,
    };
    text.unwrap_or_else(|| value.to_string())
}

#[cfg(test)]
mod tests {
    use drover_catalog::Policy;

    use super::*;

    #[test]
    fn values_round_trip_and_the_manual_lists_every_default() {
        for &setting in PolicySetting::ALL {
            let default = Policy::default().get(setting);
            let (low, high) = setting.range().into_inner();
            for value in [default, low, high - 1, high] {
                assert_eq!(parse(setting.name(), &format(setting, value)), Ok((setting, value)));
            }
            let row = format!("| `{}` | `{}` |", setting.name(), format(setting, default));
            assert!(
                [PolicySetting::Mode, PolicySetting::GroupBytes].contains(&setting)
                    || include_str!("../../../../../docs/operating/balancing.md").contains(&row),
                "{row}"
            );
        }
    }

    #[test]
    fn a_bad_value_names_the_allowed_ones() {
        let table = [
            ("mode", "on", "off, repair or full"),
            ("replicas", "0", "from 1 to 9"),
            ("dead-after", "3000", "a duration with a unit, from 1s"),
            ("group_bytes", "-1", "from 16KiB"),
            ("size", "1", "choose one of mode"),
        ];
        for (name, text, words) in table {
            let error = parse(name, text).unwrap_err();
            assert!(error.message.contains(words), "{error}");
        }
    }
}
