//! The usual queues of the job libraries that pop a job before they record it.
//!
//! A library that fetches with `BLMOVE`, a script or a consumer group recovers its own jobs, and is not listed. Where
//! other programs may use a queue's name, the element must have the library's format too.

use drover_catalog::Version;
use drover_catalog::features::{BASELINE, REDIS_MORE_REDELIVERY};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::celery;
use crate::glob;

pub(super) struct Queues {
    /// Matches their names.
    pattern: &'static str,
    /// The commands with which workers fetch.
    commands: &'static [&'static str],
    elements: Elements,
    /// The cluster version from which every node knows these queues. An older node would not record a forwarded pop,
    /// nor void the records when a client deletes the list.
    since: Version,
}

/// Which elements are jobs.
enum Elements {
    All,
    CeleryTasks,
    SidekiqJobs,
}

static QUEUES: [Queues; 7] = [
    // Celery, celery-node and other writers of its protocol
    Queues { pattern: "celery*", commands: &["brpop"], elements: Elements::CeleryTasks, since: BASELINE },
    // Sidekiq
    Queues { pattern: "queue:*", commands: &["brpop"], elements: Elements::SidekiqJobs, since: BASELINE },
    // RQ
    Queues { pattern: "rq:queue:*", commands: &["blpop"], elements: Elements::All, since: BASELINE },
    // RQ in burst mode. Its lists `rq:queue:_compact:*` are not queues.
    Queues { pattern: "rq:queue:[^_]*", commands: &["lpop"], elements: Elements::All, since: REDIS_MORE_REDELIVERY },
    // Huey
    Queues {
        pattern: "huey.redis.*",
        commands: &["brpop", "rpop"],
        elements: Elements::All,
        since: REDIS_MORE_REDELIVERY,
    },
    // Resque and its ports, also with a namespace such as `resque:shop`. Pyres blocks.
    Queues {
        pattern: "resque:*queue:*",
        commands: &["lpop", "blpop"],
        elements: Elements::All,
        since: REDIS_MORE_REDELIVERY,
    },
    // taskiq's `ListQueueBroker`
    Queues { pattern: "taskiq", commands: &["brpop"], elements: Elements::All, since: REDIS_MORE_REDELIVERY },
];

fn named(list: &[u8]) -> impl Iterator<Item = &'static Queues> {
    QUEUES.iter().filter(move |queues| glob::matches(queues.pattern.as_bytes(), list))
}

/// Whether some library has a queue with this name.
pub(super) fn is_queue(list: &[u8]) -> bool {
    named(list).next().is_some()
}

/// Whether some library's workers fetch from the list with this command, as far as all nodes at `version` know.
pub(super) fn is_fetch(list: &[u8], command: &str, version: Version) -> bool {
    named(list).any(|queues| queues.since <= version && queues.commands.contains(&command))
}

/// Whether the element has the format of a library whose queues have such a name. A task of Celery is a job in any list.
pub(super) fn is_job(list: &[u8], element: &[u8]) -> bool {
    let has_format = |queues: &Queues| match queues.elements {
        Elements::All => true,
        Elements::CeleryTasks => celery::is_task(element),
        Elements::SidekiqJobs => is_sidekiq_job(element),
    };
    named(list).any(has_format) || celery::is_task(element)
}

/// Resque without a namespace has Sidekiq's names and almost its format, but no `jid`.
fn is_sidekiq_job(element: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Job {
        class: Option<IgnoredAny>,
        jid: Option<IgnoredAny>,
    }
    parse_object(element).is_some_and(|job: Job| job.class.is_some() && job.jid.is_some())
}

/// Parses a JSON object. Serde alone would also fill a struct from an array.
pub(super) fn parse_object<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Option<T> {
    json.trim_ascii_start().starts_with(b"{").then(|| serde_json::from_slice(json).ok())?
}
