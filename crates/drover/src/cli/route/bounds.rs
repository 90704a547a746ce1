//! Turns the keys that `drover route move` is given into the range to move.

use bytes::Bytes;
use drover_client::{End as KeyEnd, Interval, MoveWhat, Route, RouteId};
use drover_report::hidden::StandIn;

use crate::cli::key_names::KeyNames;
use crate::cli::{Notation, UsageError};

/// Returns the part of `route` that `--from` and `--to-key` select.
pub fn resolve(
    routes: &[Route],
    route: RouteId,
    from: Option<&Bytes>,
    to: Option<&Bytes>,
    names: KeyNames,
    notation: Notation,
) -> Result<MoveWhat, UsageError> {
    // Accept an existing route boundary in its stored form, because `route list` prints some boundaries that way.
    // Any other argument is a protocol's key, and stands for that key's first row.
    let bound = |key: &Bytes| match routes.iter().any(|route| route.start == key) {
        true => key.clone(),
        false => names.protocol.first_row(key),
    };
    let from = from.map(bound);
    let to = to.map(bound);
    // If the user may not read the route's end, the CLI sees only a placeholder. It then sends just the start, and the
    // cluster fills in the end.
    let has_hidden_end = |one: &Route| one.route_id == route.0 && one.end.as_deref().is_some_and(is_hidden);
    if let (Some(from), None) = (&from, &to)
        && !is_hidden(from)
        && routes.iter().any(|one| has_hidden_end(one) && one.start != from)
    {
        return Ok(MoveWhat::From(from.clone()));
    }
    within(routes, route, from, to, |key| names.format(notation, key)).map(MoveWhat::Range)
}

/// Returns part of a route. Omitted bounds default to the route's own. Rejecting an unknown route is left to the
/// cluster.
fn within(
    routes: &[Route],
    route: RouteId,
    from: Option<Bytes>,
    to: Option<Bytes>,
    format: impl Fn(&[u8]) -> String,
) -> Result<Interval, UsageError> {
    let route = routes.iter().find(|found| found.route_id == route.0);
    if let Some(route) = route.filter(|route| !has_hidden_bound(route)) {
        let before_start = |key: &[u8]| *key < *route.start;
        let after_end = |key: &[u8]| route.end.as_ref().is_some_and(|end| *key > **end);
        let starts = from.as_deref().unwrap_or(&route.start);
        let ends = to.as_deref().unwrap_or(&route.start);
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

/// Whether a bound of the route is a placeholder for a key that the user may not read.
pub fn has_hidden_bound(route: &Route) -> bool {
    is_hidden(&route.start) || route.end.as_deref().is_some_and(is_hidden)
}

/// The error for a bound outside the route to move.
fn outside(routes: &[Route], route: &Route, key: &[u8], format: impl Fn(&[u8]) -> String) -> UsageError {
    let bounds = |route: &Route| {
        let end = route.end.as_ref().map_or("the end".to_owned(), |end| format!("before \"{}\"", format(end)));
        format!("\"{}\" to {end}", format(&route.start))
    };
    let id = route.route_id;
    let holds = bounds(route);
    let key_text = format(key);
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

#[cfg(test)]
mod tests {
    use super::*;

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
        let select = |id, from: Option<&'static str>, to: Option<&'static str>| {
            within(&routes, RouteId(id), from.map(Into::into), to.map(Into::into), drover_types::escape)
        };
        let range = |id, from, to| {
            let interval = select(id, from, to).ok()?;
            Some((interval.start().clone(), interval.end().as_key().cloned()))
        };
        assert_eq!(range(1, None, None), Some(("".into(), Some("m".into()))));
        assert_eq!(range(1, Some("c"), None), Some(("c".into(), Some("m".into()))));
        assert_eq!(range(2, None, Some("p")), Some(("m".into(), Some("p".into()))));
        assert_eq!(range(2, None, None), Some(("m".into(), None)));
        assert_eq!(range(9, Some("c"), None), Some(("c".into(), None)), "the cluster rejects unknown routes");
        assert_eq!(range(2, Some("p"), Some("n")), None);
        assert_eq!(range(1, None, Some("m")), Some(("".into(), Some("m".into()))));
        // The error names the offending bound and the route that contains it.
        for (id, from, to, holder) in [
            (1, Some("m"), None, "\"m\" is in route 2, \"m\" to the end, which group 7 serves"),
            (1, Some("p"), Some("q"), "\"p\" is in route 2, \"m\" to the end, which group 7 serves"),
            (1, None, Some("n"), "\"n\" is in route 2"),
            (2, Some("c"), None, "\"c\" is in route 1, \"\" to before \"m\", which group 7 serves"),
            (2, None, Some("c"), "\"c\" is in route 1"),
        ] {
            let text = select(id, from, to).unwrap_err().0;
            assert!(text.contains(&format!("is outside route {id}")) && text.contains(holder), "{text}");
        }
    }
}
