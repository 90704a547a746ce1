//! The stored form of a failed attempt to read, freeze or unfreeze the cluster version.
//!
//! These calls matter most during an upgrade, when the log may hold only commands that every release knows. So a failure
//! is logged as `ReadCompat`, which changes nothing, with the facts in the actor's name:
//!
//! ```text
//! failed freeze (PERMISSION_DENIED, 3 times) by ada
//! ```
//!
//! The audit log lists the actor `ada` and the action `freeze-failed`. A user's name has no
//! spaces, so no authenticated caller can forge the form.

use drover_catalog::MAX_ACTOR_BYTES;
use drover_wire::proto::v1::AuditEvent;

const SUFFIX: &str = "-failed";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FailedAttempt {
    pub actor: String,
    pub action: &'static str,
    pub reason: &'static str,
}

impl FailedAttempt {
    /// The actor of the command that records `count` such failures.
    pub fn encode(&self, count: u64) -> String {
        let times = if count == 1 { String::new() } else { format!(", {count} times") };
        let mut text = format!("failed {} ({}{times}) by {}", self.action, self.reason, self.actor);
        text.truncate(text.floor_char_boundary(MAX_ACTOR_BYTES));
        text
    }
}

/// Unpacks the event of a failed attempt, and returns any other as it is.
pub(crate) fn decode(event: AuditEvent) -> AuditEvent {
    let unpack = || {
        let text = event.actor.strip_prefix("failed ").filter(|_| event.action == "read-compat")?;
        let (action, rest) = text.split_once(" (")?;
        let (details, actor) = rest.split_once(") by ")?;
        Some((actor.to_owned(), format!("{action}{SUFFIX}"), details.to_owned()))
    };
    match unpack() {
        Some((actor, action, details)) => AuditEvent { actor, action, details, ..event },
        None => event,
    }
}

/// Whether a decoded event records a failed attempt.
pub(crate) fn is_failure(event: &AuditEvent) -> bool {
    event.action.ends_with(SUFFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_is_stable_and_cannot_disguise_a_change() {
        let failure = FailedAttempt { actor: "ada".to_owned(), action: "freeze", reason: "TIMEOUT" };
        assert_eq!(failure.encode(3), "failed freeze (TIMEOUT, 3 times) by ada");
        let event = |action: &str| AuditEvent { actor: failure.encode(1), action: action.into(), ..Default::default() };
        let read = decode(event("read-compat"));
        assert_eq!([read.actor, read.action, read.details], ["ada", "freeze-failed", "TIMEOUT"]);
        assert_eq!(decode(event("unfreeze")), event("unfreeze"));
        assert!(FailedAttempt { actor: "é".repeat(64), ..failure }.encode(u64::MAX).len() <= MAX_ACTOR_BYTES);
    }
}
