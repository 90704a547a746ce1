//! The JSON results that `drover --json` and the HTTP API share. Each converts from its protobuf message. A message that
//! needs no conversion has no type here: the build script of `drover-wire` lists it, and derives its serialization.
//!
//! HTTP serializes a result as it is, in field order. The CLI converts it to a [`Value`] first, which sorts the keys. Where
//! the CLI's documented fields differ, it drops fields with [`without`] and adds its own with [`extend`]. Listed nodes,
//! groups, routes and jobs are not here, because most of their fields differ between the two interfaces.
//!
//! The names and doc comments of the types appear in `/openapi.json`.

mod activity;
mod cluster;
mod feed;
mod history;
mod job;
mod key;
mod keyspace;
mod standby;

pub use activity::{Clients, SlowLog};
pub use cluster::{NodeReport, ReplicaStatus, group_state};
use drover_wire::proto::v1;
pub use feed::Feed;
pub use history::History;
pub use job::{MovePlan, Progress};
pub use key::Key;
pub use keyspace::{Bootstrap, Keyspace, Keyspaces, Legacy, ServedState, Tries};
use serde::Serialize;
use serde_json::{Value, json};
pub use standby::Standby;

/// The fields of `shape` and of `fields` in one object. Where both have a name, `fields` takes precedence.
///
/// # Panics
/// If either is not an object.
pub fn extend(shape: impl Serialize, fields: Value) -> Value {
    let (Value::Object(mut object), Value::Object(fields)) = (json!(shape), fields) else {
        panic!("only objects have fields");
    };
    object.extend(fields);
    object.into()
}

/// The fields of `shape`, except those in `names`.
///
/// # Panics
/// If `shape` lacks one of them.
pub fn without(shape: impl Serialize, names: &[&str]) -> Value {
    let mut object = json!(shape);
    for name in names {
        object.as_object_mut().and_then(|object| object.remove(*name)).expect("the shape has this field");
    }
    object
}

/// Drops the null fields of an object, for a result that leaves out what is unknown.
pub fn without_nulls(mut object: Value) -> Value {
    object.as_object_mut().expect("only objects have fields").retain(|_, value| !value.is_null());
    object
}

/// `None` for the zero or empty text with which protobuf marks an absent value.
pub fn present<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Turns the name of a protobuf enum value, such as `PHASE_DELTA_COPY`, into `delta-copy`.
pub fn variant(name: &str) -> String {
    name.split('_').skip(1).collect::<Vec<_>>().join("-").to_lowercase()
}

/// Formats a version as `MAJOR.MINOR`.
pub fn version(version: v1::SoftwareVersion) -> String {
    format!("{}.{}", version.major, version.minor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shape_keeps_its_field_order_and_an_adjusted_one_is_sorted() {
        let quota = v1::Quota { bytes: 9, used_bytes: None, exceeded: false };
        assert_eq!(serde_json::to_string(&quota).unwrap(), r#"{"bytes":9,"used_bytes":null,"exceeded":false}"#);
        let adjusted = extend(without(quota, &["bytes"]), json!({ "limit": 9, "exceeded": true }));
        assert_eq!(adjusted.to_string(), r#"{"exceeded":true,"limit":9,"used_bytes":null}"#);
        assert_eq!(without_nulls(adjusted).to_string(), r#"{"exceeded":true,"limit":9}"#);
    }
}
