//! Refuses writes to a range that is fenced for cutover.

use drover_guards::{self as guards, Guard};
use drover_types::{Interval, Refusal};

use crate::moving::Fence;
use crate::state::GroupState;

/// The retry delay to suggest. A fence typically lasts tens of milliseconds.
const RETRY_AFTER_MS: u64 = 10;

/// The class of a write, which determines the fence level that blocks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A write or a prepare.
    New,
    /// A step that ends a prepared transaction or keeps it alive. These steps let a fenced range drain its locks.
    Finishing,
}

/// Checks that no fence overlapping `footprint` blocks writes of `class`.
///
/// # Errors
/// [`Refusal::RouteFenced`].
pub fn check(state: &GroupState, footprint: &Interval, class: Class) -> Result<(), Refusal> {
    let held_from = match class {
        Class::New => Fence::Written,
        Class::Finishing => Fence::Sealed,
    };
    let holds = |fence: Fence| fence >= held_from && guards::on(Guard::WriteFenceGate);
    match state.moves.leaving(footprint).any(|source| holds(source.fence)) {
        true => Err(Refusal::RouteFenced { retry_after_ms: RETRY_AFTER_MS }),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::moving::tests_support::source;
    use crate::moving::{Moves, SourceJob};
    use crate::state::tests::{interval, owned, state};

    #[test]
    fn a_fence_blocks_new_writes_and_a_seal_blocks_all() {
        let refused = Err(Refusal::RouteFenced { retry_after_ms: RETRY_AFTER_MS });
        // Columns: the fence on c..f, whether a new write passes, whether a finishing step passes.
        let table = [
            (Fence::Open, true, true),
            (Fence::Written, false, true),
            (Fence::Sealed, false, false),
            (Fence::Read, false, false),
        ];
        for (fence, new, finishing) in table {
            let sources = vec![SourceJob { fence, ..source(1) }];
            let state = GroupState { moves: Moves { sources, ..Moves::default() }, ..state(vec![owned("a", "", 1)]) };
            for (start, end, inside) in [("a", "c", false), ("b", "c\0", true), ("d", "e", true), ("f", "", false)] {
                let footprint = interval(start, end);
                let expect = |passes: bool| if passes || !inside { Ok(()) } else { refused.clone() };
                assert_eq!(check(&state, &footprint, Class::New), expect(new), "{fence:?} {footprint}");
                assert_eq!(check(&state, &footprint, Class::Finishing), expect(finishing), "{fence:?} {footprint}");
            }
        }
    }
}
