//! The error for a command that is not in the table.

use bytes::Bytes;

use crate::Error;
use crate::args::quoted;

/// How much of the arguments the error repeats.
const SHOWN_BYTES: usize = 128;

/// The commands of Redis 7.0 that Drover omits, by feature.
const UNSUPPORTED: &[(&str, &str)] = &[
    (
        "geospatial indexes",
        "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch \
         geosearchstore",
    ),
    ("functions; use EVAL", "fcall fcall_ro"),
    ("moving keys between databases", "move swapdb"),
    ("Redis's files; writes are durable, and `drover backup` copies them", "bgrewriteaof bgsave lastsave save"),
    ("Redis's dump format; use `drover redis import`", "dump migrate restore restore-asking"),
    ("Redis's replication; every node accepts writes", "failover psync replconf replicaof slaveof sync"),
    ("Redis Cluster; connect as to a standalone server", "asking cluster"),
    ("this command", "debug lcs lolwut monitor pfdebug pfselftest shutdown"),
];

/// The missing feature, if `name` is a Redis command that Drover does not support.
pub(crate) fn unsupported_feature(name: &[u8]) -> Option<&'static str> {
    let lists_name = |names: &str| names.split(' ').any(|listed| name.eq_ignore_ascii_case(listed.as_bytes()));
    UNSUPPORTED.iter().find(|(_, names)| lists_name(names)).map(|(feature, _)| *feature)
}

/// The error for an unknown command. It always starts as Redis's does, because clients match that text to fall back to
/// another command.
pub(super) fn error(name: &[u8], args: &[Bytes]) -> Error {
    let feature = unsupported_feature(name);
    let name = quoted(name);
    if let Some(feature) = feature {
        return Error::new(format_args!("unknown command '{name}', because Drover does not support {feature}"));
    }
    let mut shown = String::new();
    for arg in args {
        let Some(free @ 1..) = SHOWN_BYTES.checked_sub(shown.len()) else { break };
        shown += &format!("'{}' ", quoted(&arg[..arg.len().min(free)]));
    }
    Error::new(format_args!("unknown command '{name}', with args beginning with: {shown}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_omitted_command_is_told_from_a_misspelled_one() {
        let args = ["a".into(), "b".repeat(999).into(), "c".into()];
        let omitted = "unknown command 'GeoAdd', because Drover does not support geospatial indexes";
        assert_eq!(error(b"GeoAdd", &args), Error::new(omitted));
        let misspelled = format!("unknown command 'gte', with args beginning with: 'a' '{}' ", "b".repeat(124));
        assert_eq!(error(b"gte", &args), Error::new(misspelled));
    }

    #[test]
    fn no_command_of_the_table_is_listed_as_omitted() {
        let mut names = UNSUPPORTED.iter().flat_map(|(_, names)| names.split(' '));
        assert_eq!(names.find(|name| crate::table::find(name.as_bytes()).is_some()), None);
    }
}
