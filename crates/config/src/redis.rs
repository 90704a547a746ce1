//! The meaning of the `[redis]` section.

use super::{Config, KeyspaceName};

const DATABASES: usize = 16;

impl Config {
    /// The keyspaces of Redis's databases, in the order of their numbers.
    pub fn redis_keyspaces(&self) -> [String; DATABASES] {
        let first = self.redis.keyspace.as_ref().map_or("redis", KeyspaceName::as_str);
        std::array::from_fn(|index| if index == 0 { first.to_owned() } else { format!("{first}-{index}") })
    }
}
