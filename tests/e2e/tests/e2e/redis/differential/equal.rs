//! Compares replies, apart from what Redis leaves unspecified and the differences that the manual lists.

use drover_resp::Reply;

use super::generate::Command;

/// How much later one server may run a command than another.
const MAX_DELAY_S: u64 = 600;
/// The grammar's absolute expiry times are later than this, and its relative ones earlier.
const ABSOLUTE_S: u64 = 6_000_000_000;

pub fn equal(command: &Command, one: &Reply, other: &Reply) -> bool {
    let name = command.name();
    if let ("TTL" | "PTTL" | "EXPIRETIME" | "PEXPIRETIME", Reply::Integer(one @ 1..), Reply::Integer(other @ 1..)) =
        (name, one, other)
    {
        let second = if name.starts_with('P') { 1_000 } else { 1 };
        if name.ends_with("TTL") || one.unsigned_abs() < ABSOLUTE_S * second {
            return one.abs_diff(*other) <= MAX_DELAY_S * second;
        }
    }
    normalized(command, one.clone()) == normalized(command, other.clone())
}

fn normalized(command: &Command, mut reply: Reply) -> Reply {
    if command.name().trim_start_matches('B').starts_with('Z') {
        drop_signs_of_zeros(&mut reply);
    }
    match (command.name(), &mut reply) {
        ("SCAN" | "SSCAN", Reply::Array(parts)) => sort(&mut parts[1], false),
        ("HSCAN" | "ZSCAN", Reply::Array(parts)) => sort(&mut parts[1], true),
        // Idle times come before the count of deliveries, and last for a consumer.
        ("XPENDING", Reply::Array(entries)) if command.words.len() > 3 => round_times(entries, 2),
        ("XINFO", Reply::Array(consumers)) if command.words[1] == "CONSUMERS" => round_times(consumers, 5),
        // Drover caches no count in a HyperLogLog.
        ("GET", Reply::Bulk(value)) if value.starts_with(b"HYLL") => {
            *value = [&value[..8], &value[16..]].concat().into()
        }
        ("HGETALL", reply) => sort(reply, true),
        ("HRANDFIELD" | "ZRANDMEMBER", reply) => sort(reply, command.words.len() > 3),
        ("KEYS" | "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "SPOP" | "SRANDMEMBER", reply) => {
            sort(reply, false);
        }
        _ => {}
    }
    reply
}

fn round_times(items: &mut [Reply], at: usize) {
    for item in items {
        let time = match item {
            Reply::Array(parts) => parts.get_mut(at),
            Reply::Map(pairs) => pairs.get_mut(at / 2).map(|(_, value)| value),
            _ => None,
        };
        if let Some(Reply::Integer(ms)) = time {
            *ms = (*ms + 500_000) / 1_000_000;
        }
    }
}

/// Drover stores a score of -0 as 0.
fn drop_signs_of_zeros(reply: &mut Reply) {
    match reply {
        Reply::Array(items) => items.iter_mut().for_each(drop_signs_of_zeros),
        Reply::Bulk(score) if *score == "-0" => *score = "0".into(),
        _ => {}
    }
}

fn sort(reply: &mut Reply, has_pairs: bool) {
    match reply {
        Reply::Map(pairs) => pairs.sort_by_cached_key(|(key, _)| format!("{key:?}")),
        Reply::Array(items) if has_pairs && matches!(items.first(), Some(Reply::Bulk(_))) => {
            items.as_chunks_mut::<2>().0.sort_by_cached_key(|[key, _]| format!("{key:?}"));
        }
        Reply::Array(items) | Reply::Set(items) => items.sort_by_cached_key(|item| format!("{item:?}")),
        _ => {}
    }
}

#[test]
fn order_is_ignored_only_where_it_is_unspecified() {
    let reply = |words: &'static str| Reply::array(words.split(' ').map(Reply::bulk));
    let same = |name: &str, other| equal(&Command::new(&[name.as_bytes()]), &reply("a 1 b 2"), &reply(other));
    assert!(same("HGETALL", "b 2 a 1") && same("SMEMBERS", "a 2 b 1"));
    assert!(!same("HGETALL", "a 2 b 1") && !same("LRANGE", "b 2 a 1"));
}
