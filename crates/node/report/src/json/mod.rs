//! The JSON shapes that `drover --json` and the HTTP API share. Each converts from its protobuf message.
//!
//! HTTP serializes a shape as it is, in field order. The CLI converts it to a [`Value`] first, which sorts the keys, and
//! adds its own fields with [`extend`]. Nodes, groups, routes, jobs and keyspaces as a whole are not here: the two
//! interfaces name their ids and write their keys differently.
//!
//! The names and doc comments of the types appear in `/openapi.json`.

mod activity;
mod balance;
mod cluster;
mod history;
mod job;
mod keyspace;
mod standby;

pub use activity::{Clients, SlowLog};
pub use balance::{Explanation, Plan};
pub use cluster::{AuditEvent, PortStatus, ReplicaStatus, Resources, group_state};
use drover_wire::proto::v1;
pub use history::History;
pub use job::{Progress, Refusal};
pub use keyspace::{Bootstrap, Legacy, Quota, Served, ServedState, Tries};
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
    fn a_shape_keeps_its_field_order_and_an_extended_one_is_sorted() {
        let plan = Plan::from(v1::BalancePlan::default());
        assert_eq!(serde_json::to_string(&plan).unwrap(), r#"{"paused":false,"actions":[],"blocked":[]}"#);
        let extended = extend(plan, json!({ "mode": "off", "paused": true }));
        assert_eq!(extended.to_string(), r#"{"actions":[],"blocked":[],"mode":"off","paused":true}"#);
    }
}
