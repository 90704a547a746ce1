//! `drover route`: which group serves which keys.

use std::collections::BTreeSet;
use std::time::Duration;

use bytesize::ByteSize;
use clap::Subcommand;
use drover_client::{
    CatalogVersion, Client, DEFAULT_KEYSPACE, End as KeyEnd, Error, GetRouteOwnershipResponse, GroupId, Interval,
    JobId, MoveRequest, MoveWhat, Ownership, Reason, Route, RouteEvent, RouteEventKind, RouteId, RouteState, Routes,
    Timestamp,
};
use drover_report::hidden::StandIn;
use drover_report::json::{extend, present};
use serde_json::{Value, json};

use super::exit::{Exit, UsageError};
use super::interrupt::unless_interrupted;
use super::key_names::KeyNames;
use super::output::Output;
use super::pace::Pace;
use super::route_keys::RouteKeys;
use super::settle::Settle;
use super::{Global, job};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all routes with their groups and sizes
    ///
    /// Also shows the catalog version at which each group acquired its route.
    List,
    /// Show the busiest routes, with their load, size and hot keys
    Hot(super::route_hot::Args),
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
    Merge(super::route_merge::Args),
    /// Print the routes, then every change, until interrupted
    Watch {
        /// Resume after this catalog version [default: start with the current routes]
        #[arg(long, value_name = "VERSION")]
        from: Option<CatalogVersion>,
    },
}

/// Options of a move.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct MoveArgs {
    #[command(flatten)]
    pace: Pace,
    /// Print the plan without creating a job; exit code 1 if the move would be refused
    #[arg(long)]
    dry_run: bool,
    /// Watch the job until it finishes or fails, with the exit codes of `drover job watch`
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

impl MoveArgs {
    fn is_empty(&self) -> bool {
        self.pace == Pace::default() && !self.dry_run && !self.wait
    }
}

/// Maximum attempts of a split or move that races with other catalog changes, without `--expect-version`.
const SPLIT_ATTEMPTS: usize = 20;

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let notation = global.notation();
    match command {
        Command::List => {
            let client = global.connect().await?;
            let Routes { version, mut routes } = client.keyspace(DEFAULT_KEYSPACE).await?.list_routes(true).await?;
            routes.retain(serves_keyspace(&client).await?);
            Printer::new(global, &client).list(output, version, &routes)?;
        }
        Command::Hot(args) => super::route_hot::run(global, args, output).await?,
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
            return run_move(global, MoveParams { route, expect_version, group, options }, what, output).await;
        }
        Command::Move { route, from, to_key, to_group: group, expect_version, options } => {
            let key = |text: Option<String>| text.map(|text| notation.parse(&text)).transpose();
            let (from, to) = (key(from)?, key(to_key)?);
            let what = |routes: &[Route], names: KeyNames| {
                // A boundary that is no row's key is printed as it is stored, so it is accepted in that form.
                let bound = |key: &bytes::Bytes| match routes.iter().any(|route| route.start == key) {
                    true => key.clone(),
                    false => names.protocol.first_row(key),
                };
                let (from, to) = (from.as_ref().map(bound), to.as_ref().map(bound));
                // A key cannot be compared with a hidden end, so the cluster must complete the range.
                let has_hidden_end = |one: &Route| one.route_id == route.0 && one.end.as_deref().is_some_and(is_hidden);
                if let (Some(from), None) = (&from, &to)
                    && !is_hidden(from)
                    && routes.iter().any(|one| has_hidden_end(one) && one.start != from)
                {
                    return Ok(MoveWhat::From(from.clone()));
                }
                within(routes, route, from, to, |key| names.format(notation, key)).map(MoveWhat::Range)
            };
            return run_move(global, MoveParams { route, expect_version, group, options }, what, output).await;
        }
        Command::Merge(args) => return super::route_merge::run(global, args, output).await,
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

/// Returns the test for a route that has keys of the client's keyspace. A client of `default` sees all routes.
pub(super) async fn serves_keyspace(client: &Client) -> Result<impl Fn(&Route) -> bool + use<>, Error> {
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
    let id = found.filter(|route| !has_hidden_bound(route)).map(|route| route.route_id);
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
    let mut last = None;
    for _ in 0..SPLIT_ATTEMPTS {
        let version = match expect {
            Some(version) => version,
            None => client.route_ownership(key.clone()).await.map(|found| CatalogVersion(found.version))?,
        };
        match unless_interrupted(client.split_route(version, route, key.clone(), actor)).await? {
            Err(error) if expect.is_none() && is_version_conflict(&error) => last = Some(error),
            done => return done.map_err(|error| Settle::Check("route list".to_owned()).add_to(error)),
        }
    }
    Err(last.expect("there was an attempt").into())
}

/// Whether the catalog version changed and this request definitely did not apply.
fn is_version_conflict(error: &Error) -> bool {
    error.reason == Reason::VersionMismatch && !error.is_unknown()
}

/// The parameters of a move, except its range.
struct MoveParams {
    route: RouteId,
    expect_version: Option<CatalogVersion>,
    group: GroupId,
    options: MoveArgs,
}

/// Returns part of a route. Omitted bounds default to the route's own. Rejecting an unknown route is left to the
/// cluster.
fn within(
    routes: &[Route],
    route: RouteId,
    from: Option<bytes::Bytes>,
    to: Option<bytes::Bytes>,
    format: impl Fn(&[u8]) -> String,
) -> Result<Interval, UsageError> {
    let route = routes.iter().find(|found| found.route_id == route.0);
    if let Some(route) = route.filter(|route| !has_hidden_bound(route)) {
        let before_start = |key: &[u8]| *key < *route.start;
        let after_end = |key: &[u8]| route.end.as_ref().is_some_and(|end| *key > **end);
        let (starts, ends) = (from.as_deref().unwrap_or(&route.start), to.as_deref().unwrap_or(&route.start));
        let at_end = route.end.as_deref() == Some(starts);
        if before_start(starts) || after_end(starts) || at_end {
            return Err(outside(routes, route, starts, format));
        }
        if before_start(ends) || after_end(ends) {
            return Err(outside(routes, route, ends, format));
        }
    }
    let start = from.or_else(|| route.map(|route| route.start.clone())).unwrap_or_default();
    let end = to.or_else(|| route.and_then(|route| route.end.clone()));
    Interval::new(start, end.map_or(KeyEnd::Unbounded, KeyEnd::Key)).map_err(|error| UsageError(error.to_string()))
}

fn is_hidden(key: &[u8]) -> bool {
    StandIn::parse(key).is_some()
}

/// Whether only the cluster knows which keys the route holds.
fn has_hidden_bound(route: &Route) -> bool {
    is_hidden(&route.start) || route.end.as_deref().is_some_and(is_hidden)
}

/// The error for a bound outside the route to move.
fn outside(routes: &[Route], route: &Route, key: &[u8], format: impl Fn(&[u8]) -> String) -> UsageError {
    let bounds = |route: &Route| {
        let end = route.end.as_ref().map_or("the end".to_owned(), |end| format!("before \"{}\"", format(end)));
        format!("\"{}\" to {end}", format(&route.start))
    };
    let (id, holds, key_text) = (route.route_id, bounds(route), format(key));
    let holder = routes.iter().rev().find(|holder| *holder.start <= *key).filter(|holder| holder.route_id != id);
    let holder = holder.map_or(String::new(), |holder| {
        format!(
            "; \"{key_text}\" is in route {}, {}, which group {} serves",
            holder.route_id,
            bounds(holder),
            holder.group_id
        )
    });
    UsageError(format!("\"{key_text}\" is outside route {id}, which holds {holds}{holder}; nothing was changed"))
}

/// Starts a move and optionally watches it, or prints its plan. `what` computes the range from the current routes.
async fn run_move(
    global: &Global,
    params: MoveParams,
    what: impl Fn(&[Route], KeyNames) -> Result<MoveWhat, UsageError>,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let (printer, names) = (job::Printer::new(global, &client), KeyNames::fetch(&client).await?);
    let mut last = None;
    for _ in 0..SPLIT_ATTEMPTS {
        let routes = client.routes().await?;
        if client.keyspace_id() != 0 && routes.routes.iter().all(|route| route.route_id != params.route.0) {
            let advice = format!("nothing was changed; run `drover route list --keyspace {}`", client.keyspace_name());
            return Err(UsageError(format!("route {} holds no keys of the keyspace; {advice}", params.route)).into());
        }
        let request = MoveRequest {
            expected: params.expect_version.unwrap_or(routes.version),
            route: params.route,
            what: what(&routes.routes, names)?,
            target: params.group,
            max_pause: params.options.pace.max_pause,
            max_bytes_per_second: params.options.pace.max_bytes_per_second(),
        };
        if params.options.dry_run {
            let plan = client.plan_move(&request, &global.actor()).await?;
            printer.plan(output, &plan)?;
            return Ok(if plan.refusal.is_none() { Exit::Done } else { Exit::No });
        }
        match unless_interrupted(client.start_move(&request, &global.actor())).await? {
            Err(error) if params.expect_version.is_none() && is_version_conflict(&error) => last = Some(error),
            Err(error) => return Err(Settle::Check("job list".to_owned()).add_to(error)),
            Ok(started) => {
                let id = JobId(started.job_id);
                if params.options.wait {
                    return job::watch(&client, &printer, id, Some(started), output).await;
                }
                printer.job(output, started)?;
                if !global.json {
                    output.line(&format!("to follow it: drover job watch {id}"))?;
                }
                return Ok(Exit::Done);
            }
        }
    }
    Err(last.expect("there was an attempt").into())
}

async fn watch(global: &Global, from: Option<CatalogVersion>, output: &mut Output) -> anyhow::Result<()> {
    let (client, mut known) = (global.connect().await?, from);
    let mut events = client.watch_routes(known).await?;
    loop {
        // The stream closes when its node stops. Resume on another node from the last known version.
        while let Ok(Some(event)) = events.next().await {
            known = Printer::new(global, &client).event(output, &event)?.or(known);
            output.flush()?;
        }
        events = loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            match client.watch_routes(known).await {
                Err(error) if error.is_transient() || error.reason == Reason::Timeout => {}
                resumed => break resumed?,
            }
        };
    }
}

pub(super) struct Printer {
    keys: RouteKeys,
    json: bool,
}

impl Printer {
    pub fn new(global: &Global, client: &Client) -> Self {
        Self { keys: RouteKeys::new(global, client), json: global.json }
    }

    fn json_route(&self, route: &Route) -> Value {
        let mut object = self.keys.bounds_json(&route.start, route.end.as_deref());
        object.insert("route".to_owned(), route.route_id.into());
        object.insert("group".to_owned(), route.group_id.into());
        object.insert("shard".to_owned(), route.shard_id.into());
        object.insert("state".to_owned(), state(route).into());
        let known = [
            ("leader", present(route.leader)),
            ("acquired_version", route.acquired_version),
            ("row_bytes", route.row_bytes),
            ("approximate_bytes", route.approximate_bytes),
        ];
        object.extend(known.into_iter().filter_map(|(name, number)| Some((name.to_owned(), number?.into()))));
        Value::Object(object)
    }

    pub(super) fn list(&self, output: &mut Output, version: CatalogVersion, routes: &[Route]) -> std::io::Result<()> {
        if self.json {
            let routes: Vec<Value> = routes.iter().map(|route| self.json_route(route)).collect();
            return output.json(&json!({ "version": version.0, "routes": routes }));
        }
        output.line(&format!("catalog version {version}"))?;
        let rows = routes.iter().map(|route| {
            vec![
                route.route_id.to_string(),
                self.keys.format(&route.start),
                self.keys.format_end(route.end.as_deref()),
                route.group_id.to_string(),
                route.shard_id.to_string(),
                state(route),
                route.acquired_version.map_or_else(|| "-".to_owned(), |version| version.to_string()),
                if route.leader == 0 { "?".to_owned() } else { route.leader.to_string() },
                route
                    .row_bytes
                    .or(route.approximate_bytes)
                    .map_or_else(|| "-".to_owned(), |bytes| ByteSize(bytes).to_string()),
            ]
        });
        output.table(&["route", "start", "end", "group", "shard", "state", "version", "leader", "size"], rows.collect())
    }

    fn ownership(&self, output: &mut Output, found: &GetRouteOwnershipResponse) -> std::io::Result<()> {
        let routes: Vec<Route> = found.route.iter().cloned().collect();
        if self.json {
            let route = found.route.as_ref().map(|route| self.json_route(route));
            let ownership = found.ownership.as_ref().map(|owned| self.json_ownership(owned));
            return output.json(&json!({ "version": found.version, "route": route, "ownership": ownership }));
        }
        self.list(output, CatalogVersion(found.version), &routes)?;
        match &found.ownership {
            None => output.line("the group does not own the key now"),
            Some(owned) => output.line(&format!(
                "the group owns [{}, {}) since version {}; floor {}, history from {}, safe point {}",
                self.keys.format(&owned.start),
                self.keys.format_end(owned.end.as_deref()),
                owned.acquired_version,
                Timestamp::from_raw(owned.floor_ts),
                Timestamp::from_raw(owned.history_start),
                Timestamp::from_raw(owned.safe_point),
            )),
        }
    }

    fn json_ownership(&self, owned: &Ownership) -> Value {
        let fields = json!({
            "shard": owned.shard_id,
            "acquired_version": owned.acquired_version,
            "floor_ts": owned.floor_ts,
            "history_start": owned.history_start,
            "safe_point": owned.safe_point,
        });
        extend(self.keys.bounds_json(&owned.start, owned.end.as_deref()), fields)
    }

    /// Prints an event. Returns the version to resume from, if the event completes one.
    fn event(&self, output: &mut Output, event: &RouteEvent) -> std::io::Result<Option<CatalogVersion>> {
        match &event.event {
            None => Ok(None),
            Some(RouteEventKind::Snapshot(part)) => {
                self.list(output, CatalogVersion(part.version), &part.routes)?;
                Ok((!part.more).then_some(CatalogVersion(part.version)))
            }
            Some(RouteEventKind::Delta(delta)) => {
                let version = CatalogVersion(delta.version);
                if self.json {
                    let changed: Vec<Value> = delta.upserted.iter().map(|route| self.json_route(route)).collect();
                    output.json(&json!({ "version": version.0, "removed": delta.removed, "changed": changed }))?;
                } else {
                    if !delta.removed.is_empty() {
                        output.line(&format!("removed: {:?}", delta.removed))?;
                    }
                    self.list(output, version, &delta.upserted)?;
                }
                Ok(Some(version))
            }
        }
    }
}

fn state(route: &Route) -> String {
    match route.state() {
        RouteState::Active => "active".to_owned(),
        RouteState::WriteFenced => format!("write-fenced by job {}", route.job_id),
        RouteState::Unspecified => "?".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::output::tests::Captured;
    use super::*;

    fn render(json: bool) -> String {
        let route = Route {
            route_id: 4,
            start: "a".into(),
            end: Some("m\0".into()),
            group_id: 2,
            shard_id: 3,
            leader: 1,
            state: RouteState::Active.into(),
            job_id: 0,
            approximate_bytes: Some(2_048),
            row_bytes: None,
            acquired_version: Some(3),
        };
        let last = Route {
            route_id: 5,
            start: "m\0".into(),
            end: None,
            leader: 0,
            approximate_bytes: None,
            acquired_version: None,
            ..route.clone()
        };
        let captured = Captured::default();
        let mut output = Output::to(captured.clone());
        Printer { keys: RouteKeys::PLAIN, json }.list(&mut output, CatalogVersion(7), &[route, last]).unwrap();
        output.flush().unwrap();
        captured.text()
    }

    #[test]
    fn omitted_move_bounds_default_to_the_route() {
        let route = |route_id, start: &'static str, end: Option<&'static str>| Route {
            route_id,
            start: start.into(),
            end: end.map(Into::into),
            group_id: 7,
            ..Route::default()
        };
        let routes = [route(1, "", Some("m")), route(2, "m", None)];
        let range = |id, from: Option<&'static str>, to: Option<&'static str>| {
            let interval =
                within(&routes, RouteId(id), from.map(Into::into), to.map(Into::into), drover_types::escape).ok()?;
            Some((interval.start().clone(), interval.end().as_key().cloned()))
        };
        assert_eq!(range(1, None, None), Some(("".into(), Some("m".into()))));
        assert_eq!(range(1, Some("c"), None), Some(("c".into(), Some("m".into()))));
        assert_eq!(range(2, None, Some("p")), Some(("m".into(), Some("p".into()))));
        assert_eq!(range(2, None, None), Some(("m".into(), None)));
        assert_eq!(range(9, Some("c"), None), Some(("c".into(), None)), "the cluster rejects unknown routes");
        assert_eq!(range(2, Some("p"), Some("n")), None);
        assert_eq!(range(1, None, Some("m")), Some(("".into(), Some("m".into()))));
        let refused = |id, from: Option<&'static str>, to: Option<&'static str>| {
            within(&routes, RouteId(id), from.map(Into::into), to.map(Into::into), drover_types::escape).unwrap_err().0
        };
        // The error names the offending bound and the route that contains it.
        for (id, from, to, holder) in [
            (1, Some("m"), None, "\"m\" is in route 2, \"m\" to the end, which group 7 serves"),
            (1, Some("p"), Some("q"), "\"p\" is in route 2, \"m\" to the end, which group 7 serves"),
            (1, None, Some("n"), "\"n\" is in route 2"),
            (2, Some("c"), None, "\"c\" is in route 1, \"\" to before \"m\", which group 7 serves"),
            (2, None, Some("c"), "\"c\" is in route 1"),
        ] {
            let text = refused(id, from, to);
            assert!(text.contains(&format!("is outside route {id}")) && text.contains(holder), "{text}");
        }
    }

    /// A retry has a new idempotency key, so after an unknown outcome it could split or move a second time.
    #[test]
    fn only_a_definite_version_mismatch_is_retried() {
        assert!(is_version_conflict(&Error::definite(Reason::VersionMismatch, "")));
        assert!(!is_version_conflict(&Error::unknown(Reason::VersionMismatch, "")));
        assert!(!is_version_conflict(&Error::definite(Reason::FailedPrecondition, "")));
    }

    #[test]
    fn routes_are_listed_as_text_and_json() {
        let text = render(false);
        assert!(text.starts_with("catalog version 7\n") && text.contains("2.0 KiB") && text.contains('?'), "{text}");
        let json: Value = serde_json::from_str(&render(true)).unwrap();
        assert_eq!(json["version"], 7);
        assert_eq!((&json["routes"][0]["leader"], &json["routes"][0]["acquired_version"]), (&1.into(), &3.into()));
        assert_eq!(json["routes"][1].get("end"), None);
        assert_eq!(json["routes"][1].get("leader"), None);
    }
}
