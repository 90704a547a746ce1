//! What a table requires of its items.

use drover_aws::dynamotypes::{Item, Value};
use serde_json::Value as Json;

use crate::error::{Result, ensure, input};

pub struct Schema {
    /// The attributes of the primary key.
    keys: Vec<String>,
    /// The names and types of the key attributes of the table and its indexes.
    types: Vec<(String, String)>,
    ttl: Option<String>,
}

impl Schema {
    /// Reads the descriptions of a table and of its TTL.
    pub fn new(table: &Json, ttl: &Json) -> Option<Self> {
        let name = |object: &Json| object["AttributeName"].as_str().map(str::to_owned);
        let typed = |object: &Json| Some((name(object)?, object["AttributeType"].as_str()?.to_owned()));
        Some(Self {
            keys: table["KeySchema"].as_array()?.iter().map(name).collect::<Option<_>>()?,
            types: table["AttributeDefinitions"].as_array()?.iter().map(typed).collect::<Option<_>>()?,
            ttl: name(ttl).filter(|_| ttl["TimeToLiveStatus"] != "DISABLED"),
        })
    }

    /// Checks an item's key attributes. Returns bytes that are equal exactly if the primary keys are.
    pub fn key(&self, item: &Item) -> Result<Vec<u8>> {
        for (name, expected) in &self.types {
            let Some(value) = item.get(name) else { continue };
            let found = value.type_name();
            ensure!(
                self.keys.contains(name) || (found == expected && value.size() > 0),
                "the index key {name:?} must be a non-empty {expected}; correct the item, or create the global index \
                 after the import"
            );
            ensure!(
                found == expected,
                "the key attribute {name:?} has the type {found}, but the table needs {expected}"
            );
            ensure!(value.size() > 0, "the key attribute {name:?} is empty");
        }
        let mut key = Vec::new();
        for name in &self.keys {
            let value = item.get(name).ok_or_else(|| input(format!("the item lacks the key attribute {name:?}")))?;
            value.encode_key(&mut key).map_err(|error| input(error.to_string()))?;
        }
        Ok(key)
    }

    pub fn has_ttl(&self, item: &Item) -> bool {
        matches!(self.ttl.as_ref().and_then(|name| item.get(name)), Some(Value::N(_)))
    }
}
