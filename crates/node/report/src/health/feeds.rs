//! Warns of feeds that are broken or far behind. Neither is a fault of the cluster.

use crate::json::Feed;

const FEEDS_SHOWN: usize = 5;

pub fn warnings(feeds: &[Feed]) -> Vec<String> {
    let mut warnings = Vec::from_iter(feeds.iter().filter_map(warning));
    if warnings.len() > FEEDS_SHOWN {
        let more = warnings.drain(FEEDS_SHOWN..).count();
        warnings.push(format!("more feeds are broken or far behind ({more}); see `drover feed list`"));
    }
    warnings
}

fn warning(feed: &Feed) -> Option<String> {
    let title = feed.title();
    let owner = feed.owner.as_deref().unwrap_or("\"\"");
    let drop = format!("run `drover feed drop {} --owner {owner}`", feed.name);
    match &feed.broken {
        Some(why) => Some(format!("feed {title} is broken, because {why}; {drop}, and have its consumer start again")),
        None if feed.overdue => {
            Some(format!("feed {title} keeps {} of history; start its consumer, or {drop}", feed.lag()))
        }
        None => None,
    }
}
