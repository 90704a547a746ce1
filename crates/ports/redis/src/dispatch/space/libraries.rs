//! What the port knows of queue libraries. Any client can imitate them, so a match only selects a bounded [`Pool`].

use bytes::Bytes;

use super::allowance::Pool;

/// Sidekiq's list of running jobs is only for display, so a large one must not use up the heartbeats' pool.
const MAX_REPORT_BYTES: usize = 64 << 10;

/// The pool for a unit that has this command and adds `bytes`. `value` is the command's longest argument.
pub(super) fn pool(name: &str, key: &[u8], value: &[u8], bytes: usize) -> Option<Pool> {
    let has = |part: &str| contains(value, part);
    let key_has = |part: &str| contains(key, part);
    Some(match name {
        // Sidekiq
        "lpush" if key_has("queue:") && has(r#""jid":"#) && has(r#""retry_count":"#) => Pool::Returns,
        "zadd"
            if (key.ends_with(b"retry") || key.ends_with(b"dead")) && has(r#""jid":"#) && has(r#""retry_count":"#) =>
        {
            Pool::Returns
        }
        "rpush" if key_has("queue:") && has(r#""jid":"#) && has(r#""enqueued_at":"#) => Pool::Returns,
        "hset" | "hmset" if has(r#""identity":"#) || is_report(key) && bytes <= MAX_REPORT_BYTES => Pool::Heartbeats,
        "incrby" | "set" if key_has("stat:processed") || key_has("stat:failed") || key_has("process_cleanup") => {
            Pool::Heartbeats
        }
        // Celery
        "lpush" if has(r#""delivery_tag": "#) && has(r#""retries": "#) && !has(r#""retries": 0"#) => Pool::Returns,
        "set" | "setex" | "publish" if key_has("celery-task-meta-") => Pool::Excess,
        _ if connects_celery(name, key) => Pool::Heartbeats,
        // Dramatiq
        "hset" if key.ends_with(b".msgs") && has(r#""retries":"#) && has(r#""traceback":"#) => Pool::Returns,
        "zadd" if key.ends_with(b"__heartbeats__") => Pool::Heartbeats,
        // RQ
        "set" | "zrem" if key.starts_with(b"rq:") => Pool::Heartbeats,
        _ if key.starts_with(b"rq:worker") || key.starts_with(b"rq:scheduler") => Pool::Heartbeats,
        // Bull and BullMQ
        "lrem" | "zrem" if key.ends_with(b":active") || key.ends_with(b":delayed") => Pool::Heartbeats,
        "set" if key.ends_with(b":stalled-check") => Pool::Heartbeats,
        _ => return None,
    })
}

pub(crate) fn is_retry(command: &[Bytes]) -> bool {
    let [name, key, .., job] = command else { return false };
    pool(&String::from_utf8_lossy(name).to_lowercase(), key, job, 0) == Some(Pool::Returns)
}

fn contains(all: &[u8], part: &str) -> bool {
    all.windows(part.len()).any(|window| window == part.as_bytes())
}

/// Whether Celery's worker sends this command as it connects. It exits on `OOM` there, and reconnects on `LOADING`.
pub(super) fn connects_celery(name: &str, key: &[u8]) -> bool {
    matches!(name, "sadd" | "set" | "zadd" | "publish")
        && ["_kombu.binding", "unacked_mutex", "celeryev", ".pidbox"].iter().any(|part| contains(key, part))
}

/// Whether Bull or BullMQ ends a running job with this command.
pub(super) fn completes(name: &str, key: &[u8]) -> bool {
    name == "lrem" && key.ends_with(b":active")
}

/// Whether Sidekiq lists its running jobs in this hash. Those copies must not spend the jobs' credit.
pub(super) fn is_report(key: &[u8]) -> bool {
    key.ends_with(b":workers") || key.ends_with(b":work")
}

/// Whether this list is the log of a job in Bull or BullMQ, and so is not a queue.
pub(super) fn is_log(key: &[u8]) -> bool {
    key.ends_with(b":logs")
}

/// Whether the word after these two is the id of a job in Sidekiq, Celery or Dramatiq.
pub(super) fn precede_id(words: [&[u8]; 2]) -> bool {
    matches!(words, [_, b"jid"] | [b"correlation" | b"message", b"id"])
}
