//! The meaning of the `[dynamodb]` and `[sqs]` sections.

use super::{Config, KeyspaceName};

impl Config {
    /// The keyspace of DynamoDB's tables.
    pub fn dynamodb_keyspace(&self) -> &str {
        self.dynamodb.keyspace.as_ref().map_or("dynamodb", KeyspaceName::as_str)
    }

    /// The keyspace of SQS's queues.
    pub fn sqs_keyspace(&self) -> &str {
        self.sqs.keyspace.as_ref().map_or("sqs", KeyspaceName::as_str)
    }
}
