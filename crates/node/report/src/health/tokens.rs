//! Warns of the tokens and access keys in use that expire soon or have expired.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_catalog::access::TokenId;
use drover_wire::proto::v1::ExpiringToken;

use super::cluster::Cluster;

/// One warning for each token, however many nodes see it. The earliest comes first.
pub fn warnings(cluster: &Cluster) -> Vec<String> {
    let all = cluster.up.values().flat_map(|node| &node.expiring_tokens).map(|token| (&token.id, token));
    let mut tokens: Vec<_> = all.collect::<BTreeMap<_, _>>().into_values().collect();
    tokens.sort_by_key(|token| token.remaining_ms);
    tokens.into_iter().map(warning).collect()
}

fn warning(ExpiringToken { id, user, remaining_ms }: &ExpiringToken) -> String {
    let seconds = remaining_ms.unsigned_abs() / 1_000;
    let unit = [3_600, 60].into_iter().find(|unit| seconds >= *unit).unwrap_or(1);
    let time = humantime::format_duration(Duration::from_secs(seconds / unit * unit));
    let (noun, command) = if TokenId::parse(id).is_some() { ("token", "token") } else { ("access key", "access-key") };
    match remaining_ms {
        1.. => format!(
            "{noun} {id} of user {user} is in use and expires in {time}; run `drover {command} extend {id}`, or \
             replace and revoke it"
        ),
        _ => format!(
            "{noun} {id} of user {user} is in use but expired {time} ago; give its clients a new one from `drover \
             {command} create {user}`, then run `drover {command} revoke {id}`"
        ),
    }
}
