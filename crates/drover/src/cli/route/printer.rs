//! Prints routes, their ownership and their changes.

use bytesize::ByteSize;
use drover_client::{
    CatalogVersion, Client, GetRouteOwnershipResponse, Ownership, Route, RouteEvent, RouteEventKind, RouteState,
    Timestamp,
};
use drover_report::json::{extend, present, without_nulls};
use serde_json::{Value, json};

use super::RouteKeys;
use crate::cli::output::or_mark;
use crate::cli::{Global, Output};

pub struct Printer {
    keys: RouteKeys,
    json: bool,
}

impl Printer {
    pub fn new(global: &Global, client: &Client) -> Self {
        Self { keys: RouteKeys::new(global, client), json: global.json }
    }

    fn json_route(&self, route: &Route) -> Value {
        let fields = json!({
            "route": route.route_id,
            "group": route.group_id,
            "shard": route.shard_id,
            "state": state(route),
            "leader": present(route.leader),
            "acquired_version": route.acquired_version,
            "row_bytes": route.row_bytes,
            "approximate_bytes": route.approximate_bytes,
        });
        extend(self.keys.bounds_json(&route.start, route.end.as_deref()), without_nulls(fields))
    }

    pub fn list(&self, output: &mut Output, version: CatalogVersion, routes: &[Route]) -> std::io::Result<()> {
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
                or_mark("-", route.acquired_version),
                or_mark("?", present(route.leader)),
                or_mark("-", route.row_bytes.or(route.approximate_bytes).map(ByteSize)),
            ]
        });
        output.table(&["route", "start", "end", "group", "shard", "state", "version", "leader", "size"], rows.collect())
    }

    pub fn ownership(&self, output: &mut Output, found: &GetRouteOwnershipResponse) -> std::io::Result<()> {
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
    pub fn event(&self, output: &mut Output, event: &RouteEvent) -> std::io::Result<Option<CatalogVersion>> {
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
    use super::*;
    use crate::cli::output::tests::printed;

    fn render(json: bool) -> String {
        let last = Route { route_id: 5, start: "m\0".into(), state: RouteState::Active.into(), ..Route::default() };
        let route = Route {
            route_id: 4,
            start: "a".into(),
            end: Some("m\0".into()),
            leader: 1,
            approximate_bytes: Some(2_048),
            acquired_version: Some(3),
            ..last.clone()
        };
        printed(|output| Printer { keys: RouteKeys::PLAIN, json }.list(output, CatalogVersion(7), &[route, last]))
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
