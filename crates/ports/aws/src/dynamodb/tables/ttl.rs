//! `UpdateTimeToLive` and `DescribeTimeToLive`.

use serde_json::json;

use super::keys::attribute_name;
use super::{visible, writable};
use crate::dynamodb::database::Database;
use crate::dynamodb::schema::{Effect, alter};
use crate::dynamodb::table::{Table, Ttl};
use crate::{Call, Error, Reply, Result};

pub(crate) async fn update_time_to_live(db: &Database, call: &Call) -> Result<Reply> {
    let name = writable(db, call, "TableName").await?;
    let specification = call.params().required_object("TimeToLiveSpecification")?;
    let enables = specification.boolean("Enabled")?.ok_or_else(|| Error::missing("Enabled"))?;
    let attribute = specification.required_string("AttributeName")?;
    let owned = attribute_name(attribute, "timeToLiveSpecification.attributeName")?.to_owned();
    alter(db, call, name, move |table| switch(table, &owned, enables)).await?;
    Ok(json!({"TimeToLiveSpecification": {"Enabled": enables, "AttributeName": attribute}}).into())
}

fn switch(table: &mut Table, attribute: &str, enables: bool) -> Result<Effect> {
    match (&table.ttl.attribute, enables) {
        (Some(current), _) if current != attribute => Err(Error::validation(format!(
            "TimeToLive is active on a different AttributeName: current AttributeName is {current}"
        ))),
        (Some(_), true) => Err(Error::validation("TimeToLive is already enabled")),
        (None, false) => Err(Error::validation("TimeToLive is already disabled")),
        (Some(_), false) | (None, true) => {
            table.ttl = Ttl { attribute: enables.then(|| attribute.into()), is_changing: true };
            Ok(Effect::Schema)
        }
    }
}

pub(crate) async fn describe_time_to_live(db: &Database, call: &Call) -> Result<Reply> {
    let table = visible(db, call, "TableName").await?;
    let description = match (&table.ttl.attribute, table.ttl.is_changing) {
        (Some(attribute), true) => json!({"TimeToLiveStatus": "ENABLING", "AttributeName": attribute}),
        (Some(attribute), false) => json!({"TimeToLiveStatus": "ENABLED", "AttributeName": attribute}),
        (None, true) => json!({"TimeToLiveStatus": "DISABLING"}),
        (None, false) => json!({"TimeToLiveStatus": "DISABLED"}),
    };
    Ok(json!({"TimeToLiveDescription": description}).into())
}
