//! Ages a cluster before its workloads start.

use std::time::Duration;

use drover_client::Error;
use serde_json::json;

use super::perform::pair;
use super::{CLEARED, Clients, set_prefix};

/// Takes a hold as a backup does, and leaves deleted and expired keys among those that `set`, `clear` and `predicate`
/// will write. Their scans, range deletes and validations then go through runs of dead keys.
///
/// # Errors
/// If a request fails.
pub async fn age(clients: &Clients) -> Result<(), Error> {
    clients.own.set_hold("backup/aged", None, Duration::from_secs(86_400), "jepsen").await?;
    let pairs = (0..100).flat_map(|number| pair("pred", &json!({ "pair": number }))).map(|prefix| (prefix, 2));
    for (prefix, per_letter) in
        [(set_prefix(0), 150), (set_prefix(1), 150), (CLEARED.to_owned(), 150)].into_iter().chain(pairs)
    {
        let txn = clients.own.begin();
        for (letter, number) in ('a'..='z').flat_map(|letter| (0..per_letter).map(move |number| (letter, number))) {
            // The elements of a set have leading zeros, and those of `clear` have none.
            txn.delete(clients.key(&format!("{prefix}{letter}{:012}~", 10 * number)));
            txn.put_ttl(clients.key(&format!("{prefix}{letter}{number}~")), "dead", Duration::from_millis(1));
        }
        txn.commit().await?;
    }
    Ok(())
}
