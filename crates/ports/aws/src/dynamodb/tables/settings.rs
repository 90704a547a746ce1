//! The parameters that `CreateTable` and `UpdateTable` share.

use crate::dynamodb::errors::{constraint, invalid};
use crate::dynamodb::table::{Capacity, Table};
use crate::{Echo, Error, Params, Result};

const UNSUPPORTED: [&str; 6] = [
    "ReplicaUpdates",
    "MultiRegionConsistency",
    "GlobalTableWitnessUpdates",
    "GlobalTableSourceArn",
    "VectorIndexes",
    "VectorIndexUpdates",
];

/// `is_provisioned` is the billing mode that applies if the request names none.
pub(super) fn apply(table: &mut Table, params: Params<'_>, is_provisioned: bool, echo: Echo) -> Result<()> {
    params.refuse(&UNSUPPORTED)?;
    if let Some(specification) = params.object("StreamSpecification")?
        && specification.boolean("StreamEnabled")? == Some(true)
    {
        return Err(Error::unsupported("streams"));
    }
    table.protections.update(params, echo)?;
    let was_on_demand = table.capacity.is_none();
    table.is_protected = params.boolean("DeletionProtectionEnabled")?.unwrap_or(table.is_protected);
    let is_provisioned = match params.string("BillingMode")? {
        Some(mode) => one_of(mode, "billingMode", &["PROVISIONED", "PAY_PER_REQUEST"])? == "PROVISIONED",
        None => is_provisioned,
    };
    let units = "ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED";
    table.capacity = match (is_provisioned, capacity(params)?) {
        (true, capacity) => Some(capacity.or(table.capacity).ok_or_else(|| invalid(units))?),
        (false, None) => None,
        (false, Some(_)) => {
            return Err(invalid(
                "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST",
            ));
        }
    };
    // Clear `OnDemandThroughput` on a switch to provisioned billing. Clients expect that, and do not remove it
    // themselves.
    if was_on_demand && is_provisioned {
        table.pricing.on_demand = [None; 2];
        table.indexes.iter_mut().for_each(|index| index.pricing.on_demand = [None; 2]);
    }
    table.pricing.update(params);
    Ok(())
}

/// The capacity of a table or an index. Zeros, as in the description of an on-demand table, count as none.
pub(super) fn capacity(params: Params<'_>) -> Result<Option<Capacity>> {
    let Some(throughput) = params.object("ProvisionedThroughput")? else { return Ok(None) };
    let units = |name: &str| throughput.integer(name)?.ok_or_else(|| Error::missing(name));
    match (units("ReadCapacityUnits")?, units("WriteCapacityUnits")?) {
        (0, 0) => Ok(None),
        (low @ ..=0, _) | (_, low @ ..=0) => {
            Err(constraint(low, "provisionedThroughput", "have value greater than or equal to 1"))
        }
        capacity => Ok(Some(capacity)),
    }
}

pub(super) fn one_of<'a>(value: &'a str, path: &str, allowed: &[&str]) -> Result<&'a str> {
    if allowed.contains(&value) {
        return Ok(value);
    }
    Err(constraint(value, path, format_args!("satisfy enum value set: [{}]", allowed.join(", "))))
}
