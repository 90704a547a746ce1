//! What the three batch operations share.

use serde_json::{Value, json};

use super::Step;
use crate::sqs::request::Request;
use crate::sqs::{error, name};
use crate::{Params, Result};

pub(super) const MAX_ENTRIES: usize = 10;

/// The entries of a request, and their ids.
pub(super) fn entries(request: &Request) -> Result<Vec<(&str, Params<'_>)>> {
    let values = request.params().list("Entries")?.unwrap_or_default();
    match values.len() {
        0 => return Err(error::empty_batch(request.operation.name)),
        1..=MAX_ENTRIES => {}
        count => return Err(error::too_many_entries(MAX_ENTRIES, count)),
    }
    let mut entries = Vec::new();
    for value in values {
        let entry = Params::of(value, "an entry")?;
        let id = entry.required_string("Id")?;
        if !name::is_identifier(id) {
            return Err(error::invalid_entry_id(name::MAX_BYTES));
        }
        if entries.iter().any(|(other, _)| *other == id) {
            return Err(error::repeated_entry_id(id));
        }
        entries.push((id, entry));
    }
    Ok(entries)
}

#[derive(Default)]
pub(super) struct Results {
    successful: Vec<Value>,
    failed: Vec<Value>,
}

impl Results {
    /// Records the result of one entry. An entry that is refused must not have written anything. An error of the
    /// cluster fails the whole request.
    pub fn add(&mut self, id: &str, result: Result<Value>) -> Result<()> {
        match result {
            Ok(mut entry) => {
                entry["Id"] = id.into();
                self.successful.push(entry);
            }
            Err(error) if error.cause().is_some() => return Err(error),
            Err(error) => {
                let code = error.query_code();
                let message = error.message();
                self.failed.push(json!({"Id": id, "SenderFault": true, "Code": code, "Message": message}));
            }
        }
        Ok(())
    }

    pub fn reply(self) -> Step {
        Step::Reply(Value::from_iter([("Successful", self.successful), ("Failed", self.failed)]))
    }
}
