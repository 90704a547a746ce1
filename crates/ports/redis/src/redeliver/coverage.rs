//! Decides from `redis.redeliver` which pops are recorded.
//!
//! A pattern in the setting records every pop from the lists that match it. The default, `auto`, must not affect a
//! program that happens to use a queue's name. It therefore records a pop only if the list name, the command and the
//! element's format all match a known job library.
//!
//! Celery's queues may have any name. A Celery worker is recognized by its `BRPOP`, which also names each queue's
//! priority lists.

use bytes::Bytes;

use super::celery;
use crate::glob;

/// Separates a Celery queue's name from a priority.
const PRIORITY_SEPARATOR: &[u8] = b"\x06\x16";

/// A library that pops a job before it records it.
struct Library {
    /// What the names of its usual queues start with.
    prefix: &'static [u8],
    /// The command with which its workers fetch.
    command: &'static str,
    is_job: fn(&[u8]) -> bool,
}

static LIBRARIES: [Library; 3] = [
    Library { prefix: b"celery", command: "brpop", is_job: |element| celery::tag_of(element).is_some() },
    Library { prefix: b"queue:", command: "brpop", is_job: is_sidekiq_job },
    // RQ's elements are job ids, which may be any text. The prefix alone is specific enough to identify RQ.
    Library { prefix: b"rq:queue:", command: "blpop", is_job: |_| true },
];

/// Resque has the same names and almost the same format, but no `jid`.
fn is_sidekiq_job(element: &[u8]) -> bool {
    str::from_utf8(element)
        .is_ok_and(|json| json.starts_with('{') && [r#""jid":"#, r#""class":"#].iter().all(|key| json.contains(key)))
}

fn library_of(list: &[u8]) -> Option<&'static Library> {
    LIBRARIES.iter().find(|library| list.starts_with(library.prefix))
}

/// Whether the element is a task of Celery, or has the format of the library whose queues have such a name.
pub(super) fn is_job(list: &[u8], element: &[u8]) -> bool {
    library_of(list).is_some_and(|library| (library.is_job)(element)) || celery::tag_of(element).is_some()
}

#[derive(Default)]
pub(super) struct Coverage {
    is_auto: bool,
    patterns: Vec<String>,
}

impl Coverage {
    pub fn new<'a>(setting: impl Iterator<Item = &'a str>) -> Self {
        let mut coverage = Self::default();
        for word in setting {
            match word {
                "auto" => coverage.is_auto = true,
                "none" => {}
                pattern => coverage.patterns.push(pattern.to_owned()),
            }
        }
        coverage
    }

    pub fn is_auto(&self) -> bool {
        self.is_auto
    }

    pub fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// Whether the list may have redelivery records, based on its name alone. This misses Celery queues with custom
    /// names, so deleting one leaves its records, just as it leaves the tasks that Celery itself holds.
    pub fn may_record(&self, list: &[u8]) -> bool {
        self.matches(list) || (self.is_auto && library_of(list).is_some())
    }

    /// Returns the lists of which the command records every element, and those of which it records only jobs.
    pub fn select<'a>(&self, command: &str, lists: impl Iterator<Item = &'a Bytes>) -> (Vec<Bytes>, Vec<Bytes>) {
        let lists: Vec<_> = lists.collect();
        let has_priority =
            |list: &&Bytes| list.windows(PRIORITY_SEPARATOR.len()).any(|part| part == PRIORITY_SEPARATOR);
        let is_celery = command == "brpop" && lists.iter().any(has_priority);
        let is_fetch = |list: &[u8]| is_celery || library_of(list).is_some_and(|library| library.command == command);
        let covered = lists.into_iter().filter(|list| self.matches(list) || (self.is_auto && is_fetch(list)));
        covered.cloned().partition(|list| self.matches(list))
    }

    fn matches(&self, list: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| glob::matches(pattern.as_bytes(), list))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIDEKIQ: &str =
        r#"{"retry":true,"queue":"default","class":"Mail","args":[1],"jid":"b4a577edbccf1d805744efa9"}"#;
    const RESQUE: &str = r#"{"class":"Mail","args":[1]}"#;
    const CELERY: &str = r#"{"body": "", "properties": {"correlation_id": "1", "delivery_tag": "1bfbc086-b020-40cb-af18-c22650d4b3ab"}}"#;
    const EVENT: &str = r#"{"body": "", "properties": {"delivery_tag": "1bfbc086-b020-40cb-af18-c22650d4b3ab"}}"#;

    #[test]
    fn the_default_covers_only_the_fetch_of_a_known_library() {
        for (setting, command, list, element, expected) in [
            ("auto", "brpop", "queue:default", SIDEKIQ, true),
            ("auto", "brpop", "celery", CELERY, true),
            ("auto", "brpop", "celery\x06\x163", CELERY, true),
            ("auto", "blpop", "rq:queue:default", "id", true),
            ("auto", "brpop", "queue:tokens", "token", false),
            ("auto", "brpop", "queue:mail", RESQUE, false),
            ("auto", "rpop", "queue:default", SIDEKIQ, false),
            ("auto", "brpop", "celery-sticks", SIDEKIQ, false),
            ("auto", "brpop", "celeryev.1", EVENT, false),
            ("auto", "lpop", "rq:queue:_compact:1", "id", false),
            ("auto", "brpop", "emails", CELERY, false),
            ("auto", "brpop", "emails emails\x06\x163", CELERY, true),
            ("auto", "brpop", "emails emails\x06\x163", EVENT, false),
            ("none", "brpop", "emails emails\x06\x163", CELERY, false),
            ("auto,emails*", "lpop", "emails", "anything", true),
            ("auto,emails*", "brpop", "celery", CELERY, true),
            ("emails*", "brpop", "celery", CELERY, false),
            ("none", "brpop", "queue:default", SIDEKIQ, false),
            ("none", "brpop", "none", SIDEKIQ, false),
        ] {
            let (coverage, names) =
                (Coverage::new(setting.split(',')), Vec::from_iter(list.split(' ').map(Bytes::from)));
            let (always, if_job) = coverage.select(command, names.iter());
            let is_recorded =
                always.contains(&names[0]) || (if_job.contains(&names[0]) && is_job(&names[0], element.as_bytes()));
            assert_eq!(is_recorded, expected, "{setting}: {command} {list} {element}");
        }
    }
}
