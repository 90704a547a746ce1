//! Converts between the released [`Error`] and the node's.
//!
//! The released type has no field for a [`Detail`], and nodes before 0.6 send none. Both express the details that
//! existed then only in the message, which [`detail_in_text`] alone reads. Released clients look for the same phrases, so
//! those messages must keep them. A newer detail needs no phrase.

use std::fmt::Display;

use drover_keys::{GroupId, NodeId};

use crate::node::{self, Detail, LostMajority};
use crate::{Error, Reason};

/// Recognizes a detail by the wording of releases up to 0.5.
fn detail_in_text(Error { reason, message, .. }: &Error) -> Option<Detail> {
    let key_after = |lead: &str| {
        let start = message.find(lead)? + lead.len();
        Some(start..message[start..].rfind("; nothing was").map_or(message.len(), |length| start + length))
    };
    Some(match reason {
        Reason::FailedPrecondition if message.starts_with("not authenticated: ") => Detail::Unauthenticated,
        Reason::FailedPrecondition if message.starts_with("not allowed: ") => Detail::PermissionDenied,
        Reason::FailedPrecondition if message.starts_with("atomic operations need") => Detail::AtomicsUnsupported,
        Reason::DiskFull if message.contains("is over its quota") => Detail::OverQuota,
        Reason::Locked => Detail::Key(key_after(" holds a lock on ")?),
        Reason::TxnConflict => {
            Detail::Key(message.rfind(" changed at ").map(|end| 0..end).or_else(|| key_after(" has reserved "))?)
        }
        Reason::Unavailable if message.starts_with("no endpoint responded") => Detail::NoEndpointResponded,
        Reason::Unavailable if message.contains("majority may be lost") => Detail::RightsUnconfirmed,
        Reason::Unavailable | Reason::Timeout | Reason::TimeoutIndefinite => {
            let clause = message.split_once("no majority: ")?.1.split(';').next()?;
            let numbers: Vec<u64> = clause.split(' ').filter_map(|word| word.parse().ok()).collect();
            let [node, reached, replicas, group] = numbers[..] else { return None };
            Detail::NoMajority(LostMajority::new(NodeId(node), reached, replicas, GroupId(group)))
        }
        _ => return None,
    })
}

impl From<Error> for node::Error {
    fn from(error: Error) -> Self {
        let detail = detail_in_text(&error);
        let Error { reason, message, certainty, retry_after_ms, leader_hint, lock } = error;
        Self { reason, message, certainty, retry_after_ms, leader_hint, lock, detail: detail.map(Box::new) }
    }
}

impl From<node::Error> for Error {
    fn from(error: node::Error) -> Self {
        let node::Error { reason, message, certainty, retry_after_ms, leader_hint, lock, detail: _ } = error;
        Self { reason, message, certainty, retry_after_ms, leader_hint, lock }
    }
}

impl Error {
    /// Creates the definite error for missing or invalid credentials.
    pub fn unauthenticated(why: impl Display) -> Self {
        node::Error::unauthenticated(why).into()
    }

    /// Creates the definite error for a request that the caller's roles do not allow.
    pub fn permission_denied(why: impl Display) -> Self {
        node::Error::permission_denied(why).into()
    }

    /// Names the cause where a reason has several, as `OVER_QUOTA` does for `DISK_FULL`.
    pub fn detail_name(&self) -> Option<&'static str> {
        detail_in_text(self)?.name()
    }

    /// Whether the credentials were missing, unknown, expired or revoked.
    pub fn is_unauthenticated(&self) -> bool {
        detail_in_text(self) == Some(Detail::Unauthenticated)
    }

    /// Whether the caller's roles do not allow the request.
    pub fn is_permission_denied(&self) -> bool {
        detail_in_text(self) == Some(Detail::PermissionDenied)
    }

    /// Whether authentication or authorization failed. An earlier attempt may still have applied: see
    /// [`Error::is_unknown`].
    pub fn is_denial(&self) -> bool {
        self.is_unauthenticated() || self.is_permission_denied()
    }

    /// The error's stable name: `UNAUTHENTICATED`, `PERMISSION_DENIED`, or else that of its reason.
    pub fn name(&self) -> &'static str {
        node::Error::name_of(self.reason, detail_in_text(self).as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_release_0_5_yield_their_details() {
        let lost = Detail::NoMajority(LostMajority::new(NodeId(4), 1, 3, GroupId(2)));
        for (reason, message, detail) in [
            (Reason::FailedPrecondition, "not allowed: user a", Some(Detail::PermissionDenied)),
            (Reason::FailedPrecondition, "not authenticated: no token", Some(Detail::Unauthenticated)),
            (Reason::InvalidArgument, "not allowed: user a", None),
            (
                Reason::FailedPrecondition,
                "atomic operations need cluster version 0.4",
                Some(Detail::AtomicsUnsupported),
            ),
            (Reason::DiskFull, "keyspace a is over its quota of 1 bytes", Some(Detail::OverQuota)),
            (Reason::DiskFull, "the disk is full", None),
            (Reason::Timeout, "at 7: no majority: node 4 reaches only 1 of the 3 replicas of group 2; 9", Some(lost)),
            (Reason::Timeout, "cannot read the key no majority: x", None),
        ] {
            assert_eq!(detail_in_text(&Error::definite(reason, message)), detail, "{message}");
        }
    }
}
