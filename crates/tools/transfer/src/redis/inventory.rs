//! What a server's `INFO` says about it.

use std::collections::BTreeSet;

use super::report::Finding;
use super::server::Info;

/// Drover's databases.
pub const DATABASES: std::ops::Range<u32> = 0..16;
/// The field that counts writes, but not expiries. A save resets it.
pub const CHANGES: &str = "rdb_changes_since_last_save";

#[derive(Default)]
pub struct Inventory {
    /// Those with keys that Drover has too.
    pub databases: BTreeSet<u32>,
    pub keys: u64,
    pub omitted: Vec<Finding>,
}

impl Inventory {
    pub fn of(info: &Info) -> Self {
        let mut inventory = Self::default();
        let mut omit = |db, what| inventory.omitted.push(Finding { db, key: None, what });
        if let Some(count) = info.get("number_of_functions").filter(|count| *count != "0") {
            omit(None, format!("{count} functions"));
        }
        for (db, line) in info.iter().filter_map(|(name, line)| Some((name.strip_prefix("db")?.parse().ok()?, line))) {
            let count = |name| line.split(',').find_map(|part| part.strip_prefix(name)?.parse().ok()).unwrap_or(0u64);
            if !DATABASES.contains(&db) {
                omit(Some(db), format!("{} keys, because Drover has {} databases", count("keys="), DATABASES.end));
                continue;
            }
            if let hashes @ 1.. = count("subexpiry=").max(count("keys_with_volatile_items=")) {
                omit(Some(db), format!("the TTLs of fields in {hashes} hashes"));
            }
            inventory.databases.insert(db);
            inventory.keys = inventory.keys.saturating_add(count("keys="));
        }
        inventory
    }
}

pub fn is_older(info: &Info, than: [u32; 2]) -> bool {
    info.get("redis_version").is_some_and(|version| version.split('.').map(|part| part.parse().unwrap_or(0)).lt(than))
}

/// Whether the source has certainly changed.
pub fn was_written(before: &Info, after: &Info) -> bool {
    let has_new_database = after.keys().any(|name| name.starts_with("db") && !before.contains_key(name));
    has_new_database || after.get(CHANGES).is_some_and(|changes| changes != "0" && before.get(CHANGES) != Some(changes))
}
