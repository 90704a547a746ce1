//! Which commands run in a keyspace.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Error};
use drover_client::DEFAULT_KEYSPACE;

/// The commands that take `--keyspace`. Each includes its subcommands.
const COMMANDS: &[&str] = &[
    "put",
    "get",
    "del",
    "scan",
    "increment",
    "append",
    "swap",
    "touch",
    "history",
    "revert",
    "objects",
    "kv",
    "txn run",
    "txn list",
    "txn status",
    "shell",
    "watch",
    "feed read",
    "lock",
    "elect",
    "load",
    "dump",
    "bench",
    "backup create",
    "backup schedule",
    "restore",
    "etcd import",
    "role create",
    "role grant",
    "role revoke",
    "route list",
    "route hot",
    "route show",
    "route split",
    "route move",
];

/// The keyspace of a command line. A command that uses none refuses the flag, but ignores `DROVER_KEYSPACE`.
pub fn keyspace(matches: &ArgMatches) -> Result<Option<String>, Error> {
    let Some(name) = matches.get_one::<String>("keyspace") else { return Ok(None) };
    let path: Vec<&str> =
        std::iter::successors(matches.subcommand(), |(_, rest)| rest.subcommand()).map(|(word, _)| word).collect();
    let is_used = COMMANDS.iter().any(|command| path.starts_with(&command.split(' ').collect::<Vec<_>>()));
    let is_flag = matches.value_source("keyspace") == Some(ValueSource::CommandLine);
    let why = match (is_used, parse_name(name)) {
        (true, Ok(name)) => return Ok(Some(name)),
        (true, Err(why)) => format!("{}: {why}", if is_flag { "--keyspace" } else { "DROVER_KEYSPACE" }),
        (false, _) if is_flag => format!("--keyspace does not apply to `drover {}`", path.join(" ")),
        (false, _) => return Ok(None),
    };
    Err(Error::raw(ErrorKind::InvalidValue, format!("{why}; nothing was sent")))
}

/// Parses the name of a keyspace, which may be `default`.
pub fn parse_name(name: &str) -> Result<String, String> {
    if name != DEFAULT_KEYSPACE {
        drover_catalog::keyspace::check_name(name)?;
    }
    Ok(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_is_refused_where_it_would_be_ignored() {
        let mut root = crate::command().no_binary_name(true);
        let mut of = |line: &str| keyspace(&root.try_get_matches_from_mut(line.split(' ')).unwrap());
        for line in ["--keyspace app get k", "kv --keyspace app count", "route list --keyspace app"] {
            assert_eq!(of(line).unwrap().as_deref(), Some("app"), "{line}");
        }
        for line in ["status", "server", "route merge 1 2", "hold list", "keyspace list"] {
            let refusal = of(&format!("{line} --keyspace app")).unwrap_err();
            assert!(refusal.to_string().contains("does not apply") && refusal.exit_code() == 2, "{refusal}");
        }
        assert!(of("get k --keyspace=").is_err(), "an unset variable must not select `default`");
    }
}
