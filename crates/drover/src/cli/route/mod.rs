//! `drover route`: which group serves which keys.

mod bounds;
mod hot;
mod keys;
mod merge;
mod moves;
mod printer;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use drover_client::{
    CatalogVersion, Client, DEFAULT_KEYSPACE, Error, GroupId, MoveWhat, Reason, Route, RouteId, Routes,
};
pub use keys::RouteKeys;
use moves::{MoveArgs, MoveParams};
use printer::Printer;

use super::interrupt::unless_interrupted;
use super::key_names::KeyNames;
use super::{Exit, Global, Output, Settle, UsageError, retry};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all routes with their groups and sizes
    ///
    /// Also shows the catalog version at which each group acquired its route.
    List,
    /// Show the busiest routes, with their load, size and hot keys
    Hot(hot::Args),
    /// Show a key's route and the ownership recorded in its group's log
    Show {
        /// The key to look up
        key: String,
    },
    /// Split a route within its group
    ///
    /// Moves no data and pauses no traffic. With --to-group, also moves the right half.
    Split {
        /// Route id; see `route list`
        route: RouteId,
        /// First key of the right half
        key: String,
        /// Fail unless the catalog is at this version [default: any version]
        #[arg(long, value_name = "VERSION")]
        expect_version: Option<CatalogVersion>,
        /// Move the right half to this group
        #[arg(long, value_name = "GROUP")]
        to_group: Option<GroupId>,
        #[command(flatten)]
        options: MoveArgs,
    },
    /// Start moving all or part of a route to another group
    ///
    /// The range keeps serving traffic; see `drover job`. With --keyspace, only that keyspace's part moves.
    Move {
        /// Route id; see `route list`
        route: RouteId,
        /// Start of the range, inclusive [default: start of the route]
        #[arg(long, value_name = "KEY")]
        from: Option<String>,
        /// End of the range, exclusive [default: end of the route]
        #[arg(long, value_name = "KEY")]
        to_key: Option<String>,
        /// Target group
        #[arg(long, value_name = "GROUP")]
        to_group: GroupId,
        /// Fail unless the catalog is at this version [default: any version]
        #[arg(long, value_name = "VERSION")]
        expect_version: Option<CatalogVersion>,
        #[command(flatten)]
        options: MoveArgs,
    },
    /// Merge two adjacent routes
    ///
    /// First moves the smaller one if necessary. Run it again to resume.
    Merge(merge::Args),
    /// Print the routes, then every change, until interrupted
    Watch {
        /// Resume after this catalog version [default: start with the current routes]
        #[arg(long, value_name = "VERSION")]
        from: Option<CatalogVersion>,
    },
}

/// Maximum attempts of a split or move that races with other catalog changes, without `--expect-version`.
const SPLIT_ATTEMPTS: usize = 20;
const RESUME_DELAY: Duration = Duration::from_millis(200);

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let notation = global.notation();
    match command {
        Command::List => {
            let client = global.connect().await?;
            let Routes { version, mut routes } = client.keyspace(DEFAULT_KEYSPACE).await?.list_routes(true).await?;
            routes.retain(serves_keyspace(&client).await?);
            Printer::new(global, &client).list(output, version, &routes)?;
        }
        Command::Hot(args) => hot::run(global, args, output).await?,
        Command::Show { key } => {
            let key = notation.parse(&key)?;
            let client = global.connect().await?;
            let key = KeyNames::fetch(&client).await?.protocol.first_row(&key);
            let printer = Printer::new(global, &client);
            match client.route_ownership(key.clone()).await {
                Ok(found) => printer.ownership(output, &found)?,
                // The group did not respond. Print the catalog's route anyway: the operator needs it most in an outage.
                Err(error) => {
                    if !global.json
                        && !error.is_denial()
                        && let Ok(Routes { version, routes }) = route_in_catalog(&client, &key).await
                        && !routes.is_empty()
                    {
                        printer.list(output, version, &routes)?;
                    }
                    return Err(error.into());
                }
            }
        }
        Command::Split { route, key, expect_version, to_group: Some(group), options } => {
            let key = notation.parse(&key)?;
            let what = |_: &[Route], names: KeyNames| Ok(MoveWhat::From(names.protocol.first_row(&key)));
            return moves::run(global, MoveParams { route, expect_version, group, options }, what, output).await;
        }
        Command::Move { route, from, to_key, to_group: group, expect_version, options } => {
            let key = |text: Option<String>| text.map(|text| notation.parse(&text)).transpose();
            let from = key(from)?;
            let to = key(to_key)?;
            let what =
                |routes: &[Route], names| bounds::resolve(routes, route, from.as_ref(), to.as_ref(), names, notation);
            return moves::run(global, MoveParams { route, expect_version, group, options }, what, output).await;
        }
        Command::Merge(args) => return merge::run(global, args, output).await,
        Command::Split { options, .. } if !options.is_empty() => {
            let why = "--max-pause, --max-rate, --dry-run and --wait apply only to a move: add --to-group";
            return Err(UsageError(why.to_owned()).into());
        }
        Command::Split { route, key, expect_version, .. } => {
            let key = notation.parse(&key)?;
            let client = global.connect().await?;
            let key = KeyNames::fetch(&client).await?.protocol.first_row(&key);
            let split = split(&client, route, key, expect_version, &global.actor()).await?;
            let halves: Vec<Route> = split.left.into_iter().chain(split.right).collect();
            Printer::new(global, &client).list(output, CatalogVersion(split.version), &halves)?;
        }
        Command::Watch { from } => watch(global, from, output).await?,
    }
    Ok(Exit::Done)
}

/// Returns a predicate: whether a route has keys of the client's keyspace. For `default`, it accepts every route.
async fn serves_keyspace(client: &Client) -> Result<impl Fn(&Route) -> bool + use<>, Error> {
    let ids: Option<BTreeSet<u64>> = match client.keyspace_id() {
        0 => None,
        _ => Some(client.routes().await?.routes.iter().map(|route| route.route_id).collect()),
    };
    Ok(move |route: &Route| ids.as_ref().is_none_or(|ids| ids.contains(&route.route_id)))
}

/// Finds the route of a key in the client's keyspace, with its bounds as route keys.
async fn route_in_catalog(client: &Client, key: &[u8]) -> Result<Routes, Error> {
    let holds = |route: &Route| route.start <= key && route.end.as_ref().is_none_or(|end| *key < **end);
    let found = client.routes().await?.routes.into_iter().find(holds);
    let id = found.filter(|route| !bounds::has_hidden_bound(route)).map(|route| route.route_id);
    let mut map = client.keyspace(DEFAULT_KEYSPACE).await?.routes().await?;
    map.routes.retain(|route| Some(route.route_id) == id);
    Ok(map)
}

async fn split(
    client: &Client,
    route: RouteId,
    key: bytes::Bytes,
    expect: Option<CatalogVersion>,
    actor: &str,
) -> anyhow::Result<drover_client::SplitRangeResponse> {
    let mut retries = 1..SPLIT_ATTEMPTS;
    loop {
        let version = match expect {
            Some(version) => version,
            None => client.route_ownership(key.clone()).await.map(|found| CatalogVersion(found.version))?,
        };
        match unless_interrupted(client.split_route(version, route, key.clone(), actor)).await? {
            Err(error) if expect.is_none() && is_version_conflict(&error) && retries.next().is_some() => {}
            done => return done.map_err(|error| Settle::Check("route list".to_owned()).add_to(error)),
        }
    }
}

/// Whether the catalog version changed and this request definitely did not apply.
fn is_version_conflict(error: &Error) -> bool {
    error.reason == Reason::VersionMismatch && !error.is_unknown()
}

async fn watch(global: &Global, from: Option<CatalogVersion>, output: &mut Output) -> anyhow::Result<()> {
    let client = global.connect().await?;
    let mut known = from;
    let mut events = client.watch_routes(known).await?;
    loop {
        // The stream closes when its node stops. Resume on another node from the last known version.
        while let Ok(Some(event)) = events.next().await {
            known = Printer::new(global, &client).event(output, &event)?.or(known);
            output.flush()?;
        }
        tokio::time::sleep(RESUME_DELAY).await;
        let pause = |error: &_| retry::may_pass(error).then_some(RESUME_DELAY);
        events = retry::with_pauses(pause, async || client.watch_routes(known).await).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A retry has a new idempotency key, so after an unknown outcome it could split or move a second time.
    #[test]
    fn only_a_definite_version_mismatch_is_retried() {
        assert!(is_version_conflict(&Error::definite(Reason::VersionMismatch, "")));
        assert!(!is_version_conflict(&Error::unknown(Reason::VersionMismatch, "")));
        assert!(!is_version_conflict(&Error::definite(Reason::FailedPrecondition, "")));
    }
}
