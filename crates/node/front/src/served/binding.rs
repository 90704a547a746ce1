//! How an attachment changes the rights of a caller.

use std::sync::LazyLock;

use drover_types::{Error, Interval};

use super::Attachment;
use crate::auth::Footprint;

/// The rows that a protocol keeps for itself. It never lets a client name one.
pub(crate) static INTERNAL_ROWS: LazyLock<Interval> = LazyLock::new(|| Interval::prefix("\0\0"));

/// Confines a caller to one attachment.
#[derive(Clone)]
pub(crate) struct Binding {
    pub attachment: Attachment,
    /// A write grant also allows reading.
    pub for_update: bool,
    /// The caller is the protocol itself, which no policy governs.
    pub is_background: bool,
}

impl Binding {
    /// Refuses what lies outside the attachment, and returns what the policy must allow.
    pub(crate) fn confine<'a>(&self, footprint: Footprint<'a>) -> Result<Footprint<'a>, Error> {
        self.attachment.check().inspect_err(|_| crate::trace::blame_server())?;
        let is_outside = match footprint {
            Footprint::Nothing => false,
            Footprint::Operation(operation) => self.is_background && operation.needs_privilege(),
            Footprint::Keys(keyspace, _) | Footprint::Reservation(keyspace, _) | Footprint::Served { keyspace, .. } => {
                keyspace != self.attachment.id()
            }
        };
        if is_outside {
            return Err(Error::permission_denied(
                "a protocol may use only the keyspace that it serves; nothing was changed",
            ));
        }
        Ok(match footprint {
            Footprint::Keys(keyspace, keys) => Footprint::Served { keyspace, keys, for_update: self.for_update },
            Footprint::Reservation(_, ranges) if ranges.iter().any(|range| INTERNAL_ROWS.covers(range)) => {
                Footprint::Nothing
            }
            other => other,
        })
    }
}
