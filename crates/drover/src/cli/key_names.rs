//! Prints the keys that a keyspace stores under the names that its users know.

use drover_client::{Client, Error, Keyspace};
use drover_types::protocols::Protocol;
use serde_json::{Map, Value};

use super::Notation;

#[derive(Debug, Clone, Copy)]
pub struct KeyNames {
    pub protocol: &'static Protocol,
}

impl KeyNames {
    pub fn of(keyspace: &Keyspace) -> Self {
        Self { protocol: Protocol::of(keyspace.served.as_ref().map(|served| served.protocol.as_str())) }
    }

    /// The names in the client's keyspace.
    pub async fn fetch(client: &Client) -> Result<Self, Error> {
        match client.keyspace_id() {
            0 => Ok(Self { protocol: Protocol::of(None) }),
            _ => Ok(Self::of(&client.keyspace_status(client.keyspace_name(), false).await?)),
        }
    }

    pub fn is_served(self) -> bool {
        self.protocol != Protocol::of(None)
    }

    /// Explains encoded rows. It must neither delay nor fail a read.
    pub async fn hint(client: &Client) {
        let names = Self::fetch(&client.with_deadline(std::time::Duration::from_secs(1))).await;
        if let Ok(Some(hint)) = names.map(|names| names.protocol.hint()) {
            super::notice(hint);
        }
    }

    pub fn format(self, notation: Notation, key: &[u8]) -> String {
        self.protocol.label(key, |bytes| notation.format(bytes))
    }

    /// Adds the name that the row belongs to, if any.
    pub fn add_json(self, notation: Notation, object: &mut Map<String, Value>, key: &[u8]) {
        if let Some((field, (name, _))) = self.protocol.json_field().zip(self.protocol.decode(key)) {
            notation.add_json(object, field, &name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rows_of_redis_keys_are_decoded() {
        let [redis, native] = [Some("redis"), None].map(|name| KeyNames { protocol: Protocol::of(name) });
        let keys: [&[u8]; 4] = [b"a\0\xffb\0\x01", b"jobs\0\x01\x07f", b"\0\0m", b"jo"];
        let texts = keys.map(|key| redis.format(Notation::Escaped, key));
        assert_eq!(texts, [r"a\x00b", r"jobs (row \x07f)", r"\x00\x00m (internal)", "jo"]);
        assert_eq!(redis.format(Notation::Escaped, b"jobs\0\x02"), "jobs (end)");
        assert_eq!(native.format(Notation::Escaped, b"a\0\x01"), r"a\x00\x01");
    }
}
