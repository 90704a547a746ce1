//! Prints route keys so that those of a named keyspace are readable: `[shop]cart/1`.

use drover_client::{Client, Interval, Keyspace};
use serde_json::{Map, Value};

use crate::cli::key_names::KeyNames;
use crate::cli::{Global, Notation};

pub struct RouteKeys {
    notation: Notation,
    keyspaces: Vec<Keyspace>,
}

impl RouteKeys {
    /// Uses the names that came with the routes, so it works while the catalog is down.
    pub fn new(global: &Global, client: &Client) -> Self {
        let mut keyspaces = client.cached_keyspaces();
        keyspaces.retain(|keyspace| !keyspace.route_prefix.is_empty());
        Self { notation: global.notation(), keyspaces }
    }

    #[cfg(test)]
    pub const PLAIN: Self = Self { notation: Notation::Escaped, keyspaces: Vec::new() };

    /// The keyspace of a route key, and its key there. The end of a keyspace has no key.
    fn locate<'a>(&self, route_key: &'a [u8]) -> Option<(&Keyspace, Option<&'a [u8]>)> {
        let within =
            self.keyspaces.iter().find_map(|one| Some((one, Some(route_key.strip_prefix(&one.route_prefix[..])?))));
        let ends = |one: &&Keyspace| {
            Interval::prefix(one.route_prefix.clone()).end().as_key().is_some_and(|end| end == route_key)
        };
        within.or_else(|| Some((self.keyspaces.iter().find(ends)?, None)))
    }

    pub fn format(&self, route_key: &[u8]) -> String {
        match self.locate(route_key) {
            Some((keyspace, Some(key))) => {
                format!("[{}]{}", keyspace.name, KeyNames::of(keyspace).format(self.notation, key))
            }
            Some((keyspace, None)) => format!("[end of {}]", keyspace.name),
            None => self.notation.format(route_key),
        }
    }

    /// Formats the end of a range, which may be unbounded.
    pub fn format_end(&self, end: Option<&[u8]>) -> String {
        end.map_or_else(|| "-".to_owned(), |end| self.format(end))
    }

    /// A JSON object with the start of a range, and with its end if there is one.
    pub fn bounds_json(&self, start: &[u8], end: Option<&[u8]>) -> Map<String, Value> {
        let mut object = Map::new();
        self.add_json(&mut object, "start", start);
        if let Some(end) = end {
            self.add_json(&mut object, "end", end);
        }
        object
    }

    /// Adds the route key as [`Notation::add_json`] does, and its keyspace and key as `FIELD_in`.
    pub fn add_json(&self, object: &mut Map<String, Value>, field: &str, route_key: &[u8]) {
        self.notation.add_json(object, field, route_key);
        if let Some((keyspace, key)) = self.locate(route_key) {
            let mut place = Map::from_iter([("keyspace".to_owned(), keyspace.name.as_str().into())]);
            if let Some(key) = key {
                self.notation.add_json(&mut place, "key", key);
                KeyNames::of(keyspace).add_json(self.notation, &mut place, key);
            }
            object.insert(format!("{field}_in"), place.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_of_keyspaces_are_named_and_json_keeps_the_route_key() {
        let keyspaces = [("a", "~1"), ("b", "~2")].map(|(name, prefix)| Keyspace {
            name: name.into(),
            route_prefix: prefix.into(),
            ..Default::default()
        });
        let keys = RouteKeys { notation: Notation::Escaped, keyspaces: keyspaces.into() };
        let texts = ["k", "~1k", "~2", "~3", "~3k"].map(|key| keys.format(key.as_bytes()));
        assert_eq!(texts, ["k", "[a]k", "[b]", "[end of b]", "~3k"]);
        let mut object = Map::new();
        keys.add_json(&mut object, "start", b"~1k");
        assert_eq!(Value::from(object), json!({ "start": "~1k", "start_in": { "keyspace": "a", "key": "k" } }));
    }
}
