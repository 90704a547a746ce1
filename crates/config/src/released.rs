//! Items of release 0.4 that [`crate::PORTS`] has replaced.

use super::{Config, KeyspaceName};

#[doc(hidden)]
impl Config {
    pub fn redis_keyspaces(&self) -> [String; 16] {
        let first = self.redis.keyspace.as_ref().map_or("redis", KeyspaceName::as_str);
        std::array::from_fn(|index| if index == 0 { first.to_owned() } else { format!("{first}-{index}") })
    }

    pub fn dynamodb_keyspace(&self) -> &str {
        self.dynamodb.keyspace.as_ref().map_or("dynamodb", KeyspaceName::as_str)
    }

    pub fn sqs_keyspace(&self) -> &str {
        self.sqs.keyspace.as_ref().map_or("sqs", KeyspaceName::as_str)
    }
}
