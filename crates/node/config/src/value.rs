//! The types of settings and their parsers.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;
use drover_types::{ClusterId, GroupId, NodeId};
use toml::Spanned;
use toml::de::DeValue;
use tracing_subscriber::EnvFilter;

/// The syntax of a setting's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum Kind {
    /// A whole number.
    #[display("number")]
    Number,
    /// A whole number of bytes, or text with a unit.
    #[display("size")]
    Size,
    /// A whole number of milliseconds, or text with a unit.
    #[display("duration")]
    Duration,
    /// Text, with a description of the expected content.
    Text(&'static str),
    /// One of a fixed set of words.
    #[display("{}", _0.join(" or "))]
    Choice(&'static [&'static str]),
    /// A list of tables. The setting's description names the fields.
    #[display("list of tables")]
    List,
}

/// A parse error in a value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BadValue {
    /// The path inside the value, such as `[2].start`; empty for the value itself.
    pub at: String,
    /// The byte range in the source text.
    pub span: Range<usize>,
    /// The error and how to fix it.
    pub message: String,
}

impl BadValue {
    pub fn new(span: Range<usize>, message: impl Into<String>) -> Self {
        Self { at: String::new(), span, message: message.into() }
    }

    /// Prepends `outer` to the path.
    pub fn inside(mut self, outer: &str) -> Self {
        self.at.insert_str(0, outer);
        self
    }
}

/// A type that can be parsed from a file, a variable or a flag.
pub(super) trait SettingValue: Sized {
    /// The value syntax.
    const KIND: Kind;
    /// Makes the value of an omitted setting, if it may be omitted even without a default.
    const ABSENT: Option<fn() -> Self> = None;

    /// Parses the text of a variable, a flag or a default.
    fn from_text(text: &str) -> Result<Self, String>;

    /// Parses a TOML value. A list may yield several errors.
    fn from_toml(value: &Spanned<DeValue<'_>>) -> Result<Self, Vec<BadValue>> {
        scalar_text(value, Self::KIND)
            .and_then(|text| Self::from_text(&text))
            .map_err(|message| vec![BadValue::new(value.span(), message)])
    }

    /// The value as a number, for the range check.
    fn magnitude(&self) -> Option<u64> {
        None
    }
}

/// The text of a scalar, if its TOML type is allowed for `kind`.
fn scalar_text(value: &Spanned<DeValue<'_>>, kind: Kind) -> Result<String, String> {
    let value = value.as_ref();
    match (value, kind) {
        (DeValue::Integer(n), Kind::Number | Kind::Size | Kind::Duration) => {
            i128::from_str_radix(n.as_str(), n.radix()).map(|n| n.to_string()).map_err(|e| format!("{n}: {e}"))
        }
        (DeValue::String(text), Kind::Size | Kind::Duration | Kind::Text(_) | Kind::Choice(_)) => Ok(text.to_string()),
        _ => {
            let wanted = match kind {
                Kind::Number => "a whole number without quotes".to_owned(),
                Kind::Size => "a number of bytes, or text such as \"64MiB\"".to_owned(),
                Kind::Duration => "a number of milliseconds, or text such as \"100ms\"".to_owned(),
                Kind::Text(what) => format!("{what}, in quotes"),
                Kind::Choice(words) => format!("{}, in quotes", words.join(" or ")),
                Kind::List => "a list of tables".to_owned(),
            };
            Err(format!("expected {wanted}, found {}", value.type_str()))
        }
    }
}

impl SettingValue for bool {
    const KIND: Kind = Kind::Choice(&["true", "false"]);

    fn from_text(text: &str) -> Result<Self, String> {
        text.parse().map_err(|_| format!("{text:?} is neither true nor false"))
    }

    fn from_toml(value: &Spanned<DeValue<'_>>) -> Result<Self, Vec<BadValue>> {
        let message = || format!("expected true or false without quotes, found {}", value.as_ref().type_str());
        value.as_ref().as_bool().ok_or_else(|| vec![BadValue::new(value.span(), message())])
    }
}

impl SettingValue for u64 {
    const KIND: Kind = Kind::Number;

    fn from_text(text: &str) -> Result<Self, String> {
        text.parse().map_err(|_| format!("{text:?} is not a whole number between 0 and {}", u64::MAX))
    }

    fn magnitude(&self) -> Option<u64> {
        Some(*self)
    }
}

macro_rules! numbered {
    ($($id:ident),+) => {$(
        impl SettingValue for $id {
            const KIND: Kind = Kind::Number;

            fn from_text(text: &str) -> Result<Self, String> {
                u64::from_text(text).map($id)
            }

            fn magnitude(&self) -> Option<u64> {
                Some(self.0)
            }
        }
    )+};
}

numbered!(NodeId, GroupId);

impl SettingValue for ByteSize {
    const KIND: Kind = Kind::Size;

    fn from_text(text: &str) -> Result<Self, String> {
        text.parse()
            .map_err(|_| format!("{text:?} is not a size: write a number of bytes, or one with a unit as in \"64MiB\""))
    }

    fn magnitude(&self) -> Option<u64> {
        Some(self.0)
    }
}

impl SettingValue for Duration {
    const KIND: Kind = Kind::Duration;

    fn from_text(text: &str) -> Result<Self, String> {
        if let Ok(ms) = text.parse() {
            return Ok(Duration::from_millis(ms));
        }
        let bad = |what: &str| {
            format!(
                "{text:?} is not {what}: write a number of milliseconds, or one with a unit as in \"100ms\" or \"10m\""
            )
        };
        let duration = humantime::parse_duration(text).map_err(|_| bad("a duration"))?;
        match u64::try_from(duration.as_millis()) {
            Ok(ms) if Duration::from_millis(ms) == duration => Ok(duration),
            _ => Err(bad("a whole number of milliseconds")),
        }
    }

    fn magnitude(&self) -> Option<u64> {
        u64::try_from(self.as_millis()).ok()
    }
}

impl SettingValue for PathBuf {
    const KIND: Kind = Kind::Text("path");

    fn from_text(text: &str) -> Result<Self, String> {
        if text.is_empty() { Err("the path is empty".to_owned()) } else { super::file::expand_home(text.as_ref()) }
    }
}

impl SettingValue for SocketAddr {
    const KIND: Kind = Kind::Text("IP address and port");

    fn from_text(text: &str) -> Result<Self, String> {
        text.parse().map_err(|_| {
            // The last group of an IPv6 address is no port.
            let last = text.rsplit(':').next().filter(|_| text.parse::<IpAddr>().is_err());
            let port = last.filter(|port| port.parse::<u16>().is_ok()).unwrap_or("PORT");
            format!("{text:?} is not an IP address and port as in \"127.0.0.1:{port}\" or \"[::]:{port}\"")
        })
    }
}

impl SettingValue for ClusterId {
    const KIND: Kind = Kind::Text("32 hexadecimal digits");

    fn from_text(text: &str) -> Result<Self, String> {
        text.parse()
    }
}

/// An advertised address: a host name or IP address, and a port.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize, derive_more::Display,
)]
#[serde(try_from = "String", into = "String")]
pub struct Address(String);

impl Address {
    /// `host:port`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether only this host can reach the address. Does not resolve names.
    pub fn is_loopback(&self) -> bool {
        match self.0.parse::<SocketAddr>() {
            Ok(socket) => socket.ip().to_canonical().is_loopback(),
            Err(_) => self.host_and_port().0.eq_ignore_ascii_case("localhost"),
        }
    }

    pub(super) fn port(&self) -> u16 {
        self.host_and_port().1.parse().expect("an address has a valid port")
    }

    pub(super) fn with_port(&self, port: u16) -> Self {
        Self(format!("{}:{port}", self.host_and_port().0))
    }

    pub fn host_and_port(&self) -> (&str, &str) {
        self.0.rsplit_once(':').expect("an address has a port")
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = |why: &str| Err(format!("{text:?} is not an address others can connect to ({why}): write HOST:PORT"));
        if let Ok(socket) = text.parse::<SocketAddr>() {
            return match (socket.ip().is_unspecified(), socket.port()) {
                (true, _) => bad("wildcard address"),
                (_, 0) => bad("port 0"),
                _ => Ok(Self(text.to_owned())),
            };
        }
        let Some((host, port)) = text.rsplit_once(':') else { return bad("no port") };
        let host_is_a_name = (1..=255).contains(&host.len())
            && host.split('.').all(|label| {
                !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
            });
        match port.parse::<u16>() {
            _ if !host_is_a_name => bad("no host name"),
            Ok(1..) => Ok(Self(text.to_owned())),
            _ => bad("no port"),
        }
    }
}

impl TryFrom<String> for Address {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Address> for String {
    fn from(address: Address) -> String {
        address.0
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(address.to_string())
    }
}

impl SettingValue for Address {
    const KIND: Kind = Kind::Text("host and port");

    fn from_text(text: &str) -> Result<Self, String> {
        text.parse()
    }
}

/// Addresses of nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addresses(pub Vec<Address>);

impl SettingValue for Addresses {
    const KIND: Kind = Kind::Text("addresses, separated by commas");
    const ABSENT: Option<fn() -> Self> = Some(Self::default);

    fn from_text(text: &str) -> Result<Self, String> {
        text.split(',').map(|address| address.trim().parse()).collect::<Result<_, _>>().map(Self)
    }
}

impl<T: SettingValue> SettingValue for Option<T> {
    const KIND: Kind = T::KIND;
    const ABSENT: Option<fn() -> Self> = Some(Self::default);

    fn from_text(text: &str) -> Result<Self, String> {
        T::from_text(text).map(Some)
    }

    fn magnitude(&self) -> Option<u64> {
        self.as_ref().and_then(T::magnitude)
    }
}

/// The name of a failure domain.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct Zone(String);

impl Zone {
    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Zone {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match (1..=63).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b)) {
            true => Ok(Self(text)),
            false => Err(format!("{text:?} is not a zone: write 1 to 63 letters, digits, dots, dashes or underscores")),
        }
    }
}

impl SettingValue for Zone {
    const KIND: Kind = Kind::Text("name");

    fn from_text(text: &str) -> Result<Self, String> {
        text.to_owned().try_into()
    }
}

/// A log filter in the syntax of `tracing_subscriber`'s `EnvFilter`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFilter(String);

impl LogFilter {
    /// Builds the `EnvFilter`.
    pub fn to_env_filter(&self) -> EnvFilter {
        EnvFilter::new(&self.0)
    }
}

impl SettingValue for LogFilter {
    const KIND: Kind = Kind::Text("log filter");

    fn from_text(text: &str) -> Result<Self, String> {
        match EnvFilter::builder().parse(text) {
            Ok(_) if !text.trim().is_empty() => Ok(Self(text.to_owned())),
            Ok(_) => Err("the log filter is empty; use \"off\" to log nothing".to_owned()),
            Err(error) => Err(format!("{text:?} is not a log filter: {error}")),
        }
    }
}

/// The format of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl SettingValue for LogFormat {
    const KIND: Kind = Kind::Choice(&["text", "json"]);

    fn from_text(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(format!("{text:?} is neither text nor json")),
        }
    }
}

/// How a leader proves its leadership before it serves a read or issues a timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// Trust a recent quorum acknowledgement, as timed by the monotonic clock.
    Lease,
    /// Ask a quorum every time.
    ReadIndex,
}

impl SettingValue for ReadMode {
    const KIND: Kind = Kind::Choice(&["lease", "read_index"]);

    fn from_text(text: &str) -> Result<Self, String> {
        match text {
            "lease" => Ok(Self::Lease),
            "read_index" => Ok(Self::ReadIndex),
            _ => Err(format!("{text:?} is neither lease nor read_index")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_durations_are_read_with_and_without_units() {
        let sizes = [("64MiB", Some(64 << 20)), ("1 GiB", Some(1 << 30)), ("10kB", Some(10_000)), ("4096", Some(4096))];
        for (text, expect) in sizes.into_iter().chain([("-1", None), ("", None), ("MiB", None), ("5 apples", None)]) {
            assert_eq!(ByteSize::from_text(text).ok().map(|s| s.0), expect, "{text}");
        }
        let durations = [("100ms", Some(100)), ("10m", Some(600_000)), ("1m 30s", Some(90_000)), ("250", Some(250))];
        for (text, expect) in
            durations.into_iter().chain([("-1s", None), ("", None), ("10us", None), ("3 potatoes", None)])
        {
            assert_eq!(Duration::from_text(text).ok().and_then(|d| d.magnitude()), expect, "{text}");
        }
    }

    #[test]
    fn a_wrong_listen_address_is_corrected_with_its_own_port() {
        for (text, port) in [("2379", "2379"), (":6379", "6379"), ("localhost:1", "1"), ("::1", "PORT"), ("", "PORT")] {
            let error = SocketAddr::from_text(text).unwrap_err();
            assert!(error.contains(&format!("\"127.0.0.1:{port}\"")), "{error}");
        }
    }

    #[test]
    fn an_advertised_address_must_be_one_that_others_can_connect_to() {
        let table = [
            ("10.0.0.1:7400", true),
            ("[::1]:7400", true),
            ("drover-0.drover.svc:7400", true),
            ("localhost:1", true),
            ("0.0.0.0:7400", false),
            ("[::]:7400", false),
            ("host:0", false),
            ("1.2.3.4:0", false),
            ("host", false),
            (":7400", false),
            ("host:70000", false),
            ("http://host:7400", false),
            ("a..b:1", false),
        ];
        for (text, good) in table {
            assert_eq!(text.parse::<Address>().is_ok(), good, "{text}");
        }
    }
}
