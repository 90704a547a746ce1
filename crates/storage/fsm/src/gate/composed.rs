//! Refuses requests that were routed with a catalog version from before this group became the owner.

use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, Refusal};

use crate::state::OwnedInterval;

/// Checks that the `observed` catalog version is at or above the acquired version of every interval in `owned`.
///
/// # Errors
/// [`Refusal::StaleRoute`] if `observed` is older or absent.
pub fn check(owned: &[OwnedInterval], observed: Option<CatalogVersion>) -> Result<(), Refusal> {
    let acquired = owned.iter().map(|o| o.acquired_version).max().unwrap_or_default();
    match observed {
        Some(version) if version >= acquired || !guards::on(Guard::ComposedGate) => Ok(()),
        None if !guards::on(Guard::AbsentVersion) => Ok(()),
        Some(_) | None => Err(Refusal::StaleRoute { acquired_version: acquired }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::owned;

    #[test]
    fn an_absent_version_or_one_below_the_highest_of_the_footprint_is_stale() {
        let wide = [owned("a", "b", 3), owned("b", "c", 9), owned("c", "d", 5)];
        let stale = || Err(Refusal::StaleRoute { acquired_version: CatalogVersion(9) });
        for (observed, expect) in [(None, stale()), (Some(8), stale()), (Some(9), Ok(())), (Some(10), Ok(()))] {
            assert_eq!(check(&wide, observed.map(CatalogVersion)), expect, "{observed:?}");
        }
    }
}
