//! The parts of a revert's step that all protocols share. A step selects a page of units, [decides](Revert::decide)
//! each one in the transaction that writes it, and reports the outcomes. The protocol reads and writes the units.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_types::Error;

use super::{Page, Result, Revert, RevertOutcome, RevertedObject, Snapshot};
use crate::adapter::{Job, Store};

/// The old and the later state of each unit, by its key. At least one of the two exists.
pub type Pairs<T> = BTreeMap<Bytes, [Option<T>; 2]>;

impl Revert {
    /// The target at the current time.
    pub async fn present(&self) -> Result<Snapshot> {
        let at = Box::pin(self.target.attachment.background().next_timestamp(None)).await?;
        Ok(Snapshot { at, ..self.target.clone() })
    }

    /// The snapshot that the old one is compared with: the cutoff if the revert is in place, and otherwise the present.
    /// A copy under a new name compares nothing.
    pub async fn later(&self) -> Result<Option<Snapshot>> {
        Ok(match self.rename {
            Some(_) => None,
            None if self.is_in_place() => Some(self.target.clone()),
            None => Some(self.present().await?),
        })
    }

    /// Selects the units of one step, and returns the key at which the next step starts.
    ///
    /// `read` returns a snapshot's first page of units. It may omit their content if its second argument is false.
    pub async fn select<T, E, F>(
        &self,
        read: impl Fn(Snapshot, bool) -> F,
        is_same: fn(&T, &T) -> bool,
    ) -> std::result::Result<(Pairs<T>, Option<Bytes>), E>
    where
        F: Future<Output = std::result::Result<Page<(Bytes, T)>, E>>,
        E: From<Error>,
    {
        let old = read(self.old.clone(), true).await?;
        let later = self.later().await?;
        let later = match later {
            Some(later) => read(later, self.is_in_place()).await?,
            None => (Vec::new(), None),
        };
        let (mut units, next) = pair([old, later]);
        if self.is_in_place() {
            units.retain(|_, unit| !matches!(unit, [Some(old), Some(later)] if is_same(old, later)));
        }
        Ok((units, next))
    }

    /// Runs a job on the target, with the caller's grants.
    pub async fn commit<T: Send + Sync + 'static>(&self, job: Job<T>) -> Result<T> {
        let store = Store::new(self.target.attachment.clone());
        Ok(store.run_one(&self.target.session, job).await?.output)
    }
}

/// Joins a page of each of two snapshots by key, and returns the key at which to continue. It stops at the end of the
/// shorter page, because a unit that seems missing beyond it has just not been read.
pub(super) fn pair<T>(pages: [Page<(Bytes, T)>; 2]) -> (Pairs<T>, Option<Bytes>) {
    let mut pairs = Pairs::new();
    let next = pages.iter().filter_map(|(_, next)| next.clone()).min();
    for (side, (units, _)) in pages.into_iter().enumerate() {
        for (key, unit) in units.into_iter().filter(|(key, _)| next.as_ref().is_none_or(|next| key < next)) {
            pairs.entry(key).or_default()[side] = Some(unit);
        }
    }
    (pairs, next)
}

/// The outcome for a whole object, by its old name. `note` is empty unless the outcome needs a reason.
pub fn report(name: &[u8], outcome: RevertOutcome, note: &str) -> RevertedObject {
    let name = Bytes::copy_from_slice(name);
    RevertedObject { name, item: Bytes::new(), outcome: outcome.into(), note: note.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_beyond_the_shorter_page_is_left_to_the_next_step() {
        let old = (vec![("a".into(), 1), ("b".into(), 2), ("d".into(), 3)], Some("e".into()));
        let later = (vec![("b".into(), 4), ("c".into(), 5)], Some("d".into()));
        let (pairs, next) = pair([old, later]);
        assert_eq!(Vec::from_iter(pairs.into_values()), [[Some(1), None], [Some(2), Some(4)], [None, Some(5)]]);
        assert_eq!(next.unwrap(), "d");
    }
}
