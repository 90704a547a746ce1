//! Decides from `redis.redeliver` which pops are recorded.
//!
//! A pattern in the setting records every pop from the lists that match it. The default, `auto`, must not affect a
//! program that happens to use a queue's name. It therefore records a pop only if the list name, the command and the
//! element's format all match one of the known [`libraries`].
//!
//! Celery's queues may have any name. A Celery worker is recognized by its `BRPOP`, which also names each queue's
//! priority lists.

use bytes::Bytes;
use drover_catalog::Version;

use super::libraries;
use crate::glob;

/// Separates a Celery queue's name from a priority.
const PRIORITY_SEPARATOR: &[u8] = b"\x06\x16";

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
        self.matches(list) || (self.is_auto && libraries::is_queue(list))
    }

    /// Returns the lists of which the command records every element, and those of which it records only jobs, at this
    /// cluster version.
    pub fn select<'a>(
        &self,
        command: &str,
        lists: impl Iterator<Item = &'a Bytes>,
        version: Version,
    ) -> (Vec<Bytes>, Vec<Bytes>) {
        let lists: Vec<_> = lists.collect();
        let has_priority =
            |list: &&Bytes| list.windows(PRIORITY_SEPARATOR.len()).any(|part| part == PRIORITY_SEPARATOR);
        let is_celery = command == "brpop" && lists.iter().any(has_priority);
        let is_fetch = |list: &[u8]| is_celery || libraries::is_fetch(list, command, version);
        let covered = lists.into_iter().filter(|list| self.matches(list) || (self.is_auto && is_fetch(list)));
        covered.cloned().partition(|list| self.matches(list))
    }

    fn matches(&self, list: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| glob::matches(pattern.as_bytes(), list))
    }
}

#[cfg(test)]
mod tests {
    use drover_catalog::features::REDIS_MORE_REDELIVERY;

    use super::libraries::is_job;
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
            ("auto", "lpop", "rq:queue:default", "id", true),
            ("auto", "brpop", "huey.redis.shop", "pickle", true),
            ("auto", "rpop", "huey.redis.shop", "pickle", true),
            ("auto", "lpop", "resque:queue:mail", RESQUE, true),
            ("auto", "blpop", "resque:shop:queue:mail", RESQUE, true),
            ("auto", "brpop", "taskiq", "{}", true),
            ("auto", "brpop", "queue:default", r#" { "jid" : "1", "class" : "Mail" }"#, true),
            ("auto", "brpop", "queue:audit", r#"{"job":{"jid":"1","class":"Mail"}}"#, false),
            ("auto", "brpop", "queue:pairs", r#"["Mail","1"]"#, false),
            ("auto", "blpop", "huey.notify.shop.1", "1", false),
            ("auto", "lpop", "resque:failed", RESQUE, false),
            ("auto", "brpop", "taskiq-results", "{}", false),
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
            let coverage = Coverage::new(setting.split(','));
            let names = Vec::from_iter(list.split(' ').map(Bytes::from));
            let (always, if_job) = coverage.select(command, names.iter(), REDIS_MORE_REDELIVERY);
            let is_recorded =
                always.contains(&names[0]) || (if_job.contains(&names[0]) && is_job(&names[0], element.as_bytes()));
            assert_eq!(is_recorded, expected, "{setting}: {command} {list} {element}");
        }
    }

    #[test]
    fn a_queue_is_covered_only_from_the_cluster_version_at_which_every_node_knows_it() {
        let coverage = Coverage::new(["auto"].into_iter());
        let lists = ["queue:default", "taskiq", "huey.redis.shop"].map(Bytes::from);
        for (minor, covered) in [(8, 1), (9, 3)] {
            let (_, if_job) = coverage.select("brpop", lists.iter(), Version::new(0, minor));
            assert_eq!(if_job, lists[..covered], "0.{minor}");
        }
    }
}
