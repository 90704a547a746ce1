//! SQS's error types. Their messages follow AWS's, which some clients match.

use std::fmt::Display;

use drover_types::{Detail, Reason};

use crate::Error;

/// An error whose code in the XML protocol starts with `AWS.SimpleQueueService.`.
macro_rules! prefixed {
    ($name:literal, $($message:tt)+) => {
        Error::new($name, format!($($message)+)).with_query_code(concat!("AWS.SimpleQueueService.", $name))
    };
}

pub(crate) fn no_queue() -> Error {
    Error::new("QueueDoesNotExist", "The specified queue does not exist.")
        .with_query_code("AWS.SimpleQueueService.NonExistentQueue")
}

pub(crate) fn no_resource(parameter: &str) -> Error {
    let message = format!("The resource that you specified for the {parameter} parameter doesn't exist.");
    Error::new("ResourceNotFoundException", message).with_status(404)
}

pub(crate) fn denied(resource: impl Display) -> Error {
    Error::from(drover_types::Error::permission_denied("")).naming(resource)
}

pub(crate) fn queue_exists(attribute: &str) -> Error {
    let message = format!("A queue already exists with the same name and a different value for attribute {attribute}");
    Error::new("QueueNameExists", message).with_query_code("QueueAlreadyExists")
}

pub(crate) fn invalid(parameter: &str, value: impl Display, reason: impl Display) -> Error {
    Error::validation(format!("Value {value:.256} for parameter {parameter} is invalid. Reason: {reason}."))
}

pub(crate) fn wrong_queue_type(parameter: &str, value: impl Display) -> Error {
    invalid(parameter, value, "The request include parameter that is not valid for this queue type")
}

pub(crate) fn unknown_attribute(name: &str) -> Error {
    Error::new("InvalidAttributeName", format!("Unknown Attribute {name:.256}."))
}

pub(crate) fn invalid_attribute(name: &str, reason: impl Display) -> Error {
    Error::new("InvalidAttributeValue", format!("Invalid value for the parameter {name}. Reason: {reason}."))
}

pub(crate) fn invalid_character(character: char) -> Error {
    let message = format!(
        "Invalid binary character '#x{:X}' was found in the message, the set of allowed characters is #x9 | #xA | #xD | \
         #x20 to #xD7FF | #xE000 to #xFFFD | #x10000 to #x10FFFF",
        u32::from(character)
    );
    Error::new("InvalidMessageContents", message)
}

pub(crate) fn invalid_receipt(handle: &str) -> Error {
    let message = format!("The input receipt handle \"{handle:.256}\" is not a valid receipt handle.");
    Error::new("ReceiptHandleIsInvalid", message)
}

pub(crate) fn stale_receipt(handle: &str) -> Error {
    invalid("ReceiptHandle", handle, "The receipt handle has expired")
}

pub(crate) fn empty_batch(operation: &str) -> Error {
    prefixed!("EmptyBatchRequest", "There should be at least one {operation}RequestEntry in the request.")
}

pub(crate) fn too_many_entries(limit: usize, count: usize) -> Error {
    prefixed!(
        "TooManyEntriesInBatchRequest",
        "Maximum number of entries per request are {limit}. You have sent {count}."
    )
}

pub(crate) fn invalid_entry_id(limit: usize) -> Error {
    prefixed!(
        "InvalidBatchEntryId",
        "A batch entry id can only contain alphanumeric characters, hyphens and underscores. It can be at most {limit} \
         letters long."
    )
}

pub(crate) fn repeated_entry_id(id: &str) -> Error {
    prefixed!("BatchEntryIdsNotDistinct", "Id {id} repeated.")
}

pub(crate) fn batch_too_long(limit: u64, bytes: u64) -> Error {
    prefixed!("BatchRequestTooLong", "Batch requests cannot be longer than {limit} bytes. You have sent {bytes} bytes.")
}

/// A row is missing or cannot be decoded, as after a native write to the detached keyspace.
pub(crate) fn damaged() -> Error {
    let message = "the queue's rows are damaged; nothing was changed; restore the keyspace, or delete the queue";
    drover_types::Error::definite(Reason::FailedPrecondition, message).with_detail(Detail::DamagedRows).into()
}
