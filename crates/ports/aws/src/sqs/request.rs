//! A request, and the checks that several operations make of their parameters.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};

use crate::sqs::environment::Environment;
use crate::sqs::error;
use crate::sqs::name::Name;
use crate::sqs::operations::Operation;
use crate::{Error, Params, Result};

const MAX_ID_BYTES: usize = 128;

pub(crate) struct Request {
    pub operation: &'static Operation,
    pub body: Map<String, Value>,
    pub endpoint: String,
    pub region: String,
    /// The user's name, or empty.
    pub sender: String,
    /// Whether the user has any grant on a queue.
    pub may_list: Box<dyn Fn(&Name) -> bool + Send + Sync>,
    pub may_write: Box<dyn Fn(&Name) -> bool + Send + Sync>,
    pub environment: Environment,
}

impl Request {
    pub fn params(&self) -> Params<'_> {
        Params::new(&self.body)
    }

    /// The queue that a parameter names by its ARN.
    pub fn arn(&self, parameter: &str) -> Result<Name> {
        let arn = self.params().required_string(parameter)?;
        Name::from_arn(arn).ok_or_else(|| error::invalid(parameter, arn, "Must be the ARN of a queue"))
    }

    /// The queue that the request names.
    pub fn queue(&self) -> Result<Name> {
        let params = self.params();
        match self.operation.name {
            "CreateQueue" => Name::new(params.required_string("QueueName")?).ok_or_else(|| {
                Error::validation(
                    "Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length",
                )
            }),
            "GetQueueUrl" => Name::new(params.required_string("QueueName")?).ok_or_else(error::no_queue),
            "StartMessageMoveTask" | "ListMessageMoveTasks" => self.arn("SourceArn"),
            "CancelMessageMoveTask" => {
                let name = params.required_string("TaskHandle")?.split_once(':').and_then(|(_, name)| Name::new(name));
                name.ok_or_else(|| Error::validation("Value for parameter TaskHandle is invalid."))
            }
            _ => Name::from_url(params.required_string("QueueUrl")?).ok_or_else(error::no_queue),
        }
    }
}

/// An integer in `range`.
pub(crate) fn bounded(params: Params, name: &str, range: RangeInclusive<u64>) -> Result<Option<u64>> {
    let Some(value) = params.integer(name)? else { return Ok(None) };
    match u64::try_from(value) {
        Ok(value) if range.contains(&value) => Ok(Some(value)),
        _ => Err(error::invalid(name, value, format!("{name} must be >= {} and <= {}", range.start(), range.end()))),
    }
}

/// Reads a message group id, a deduplication id or a receive attempt id. It cannot contain a zero byte, so row keys can
/// use that as its terminator.
pub(crate) fn id<'a>(params: Params<'a>, name: &str) -> Result<Option<&'a str>> {
    let Some(id) = params.string(name)? else { return Ok(None) };
    if (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(Some(id));
    }
    let reason =
        format!("{name} can only include alphanumeric and punctuation characters. 1 to {MAX_ID_BYTES} in length");
    Err(error::invalid(name, id, reason))
}

/// SQS accepts only the characters of XML.
pub(crate) fn check_text(text: &str) -> Result<()> {
    let invalid = text.chars().find(|c| !matches!(c, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..));
    invalid.map_or(Ok(()), |character| Err(error::invalid_character(character)))
}
