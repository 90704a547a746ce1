//! The value of `admin.hosts` and `s3.domains`.

use super::value::{Kind, SettingValue};

/// DNS names. One that starts with `*.` covers every name with one label in that place.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct HostNames(Vec<String>);

impl HostNames {
    /// The names, as they were written.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

impl SettingValue for HostNames {
    const KIND: Kind = Kind::Text("names, separated by commas");
    const ABSENT: Option<fn() -> Self> = Some(Self::default);

    fn from_text(text: &str) -> Result<Self, String> {
        let is_label = |label: &str| {
            !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let parse = |name: &str| {
            let is_name = name.strip_prefix("*.").unwrap_or(name).trim_end_matches('.').split('.').all(is_label);
            let invalid = || format!("{name:?} is not a host name; write it like db.example.com, without a port");
            is_name.then(|| name.to_owned()).ok_or_else(invalid)
        };
        text.split(',').map(str::trim).map(parse).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_could_never_match_is_refused() {
        assert_eq!(HostNames::from_text("db, *.pods.example.").unwrap().0, ["db", "*.pods.example."]);
        for bad in ["", "*", "db,", "db:7401", "https://db", "a b", "a..b"] {
            assert!(HostNames::from_text(bad).is_err(), "{bad}");
        }
    }
}
