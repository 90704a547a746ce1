//! The operations that name no table.

use serde_json::json;

use crate::{Call, Reply};

/// Returns the address that the client has used, so that endpoint discovery does not send it elsewhere.
pub(crate) fn describe_endpoints(call: &Call) -> Reply {
    // Clients assume HTTPS for an address without a scheme.
    let address = call.endpoint.strip_prefix("https://").unwrap_or(&call.endpoint);
    json!({"Endpoints": [{"Address": address, "CachePeriodInMinutes": 1440}]}).into()
}

/// Returns nominal quotas, since capacity is not enforced.
pub(crate) fn describe_limits() -> Reply {
    Reply::from(json!({
        "AccountMaxReadCapacityUnits": 20_000,
        "AccountMaxWriteCapacityUnits": 20_000,
        "TableMaxReadCapacityUnits": 10_000,
        "TableMaxWriteCapacityUnits": 10_000,
    }))
}
