//! The safety guards of the product by name, and a switch that takes each of them out.
//!
//! A guard is a decision without which the product would break one of its promises: a gate, an order of two steps, a
//! margin. The code asks [`on`] at the place where it decides. In the product the answer is the constant `true`, and no
//! environment variable is looked at. What is built together with all tests has the feature `fault-injection`: there the guards
//! named in `DROVER_GUARDS_OFF` are out, and the tests that each [`Guard`] names have to fail. `cargo run -p xtask -- guards`
//! sees to that, and `docs/hazards.md` lists which hazard is met by which guard. Release builds have no switch, whatever their
//! features.
//!
//! Knows nothing of the crates that ask.

mod crash;
mod guard;

pub use crash::{
    BUG_MESSAGE, CRASH_AT, CRASH_FILE, CRASH_MESSAGE, CrashPoint, HOLD, HOLD_MESSAGE, INJECT, InjectedBug, JobMark,
    KEEP, Moment, MoveEntry, Place, TxnEntry, crash_point, crashes_are_possible, is_held_at, is_injected, pauses_at,
};
pub use guard::{Guard, Witness};

/// The environment variable that names the guards to switch off, separated by commas.
pub const VARIABLE: &str = "DROVER_GUARDS_OFF";

/// Whether `guard` guards.
#[cfg(not(all(feature = "fault-injection", debug_assertions)))]
#[inline]
pub const fn on(_guard: Guard) -> bool {
    true
}

/// The guards that are out.
#[cfg(not(all(feature = "fault-injection", debug_assertions)))]
#[must_use]
pub const fn out() -> &'static [Guard] {
    &[]
}

/// Whether `guard` guards: it is not named in [`VARIABLE`], which is read once.
///
/// # Panics
/// If the variable names something that is no guard.
#[cfg(all(feature = "fault-injection", debug_assertions))]
#[inline]
pub fn on(guard: Guard) -> bool {
    !out().contains(&guard)
}

/// The guards that are out.
///
/// # Panics
/// If [`VARIABLE`] names something that is no guard.
#[cfg(all(feature = "fault-injection", debug_assertions))]
#[must_use]
pub fn out() -> &'static [Guard] {
    static OFF: std::sync::OnceLock<Vec<Guard>> = std::sync::OnceLock::new();
    let read = || {
        let names = std::env::var(VARIABLE).unwrap_or_default();
        let named = |name: &str| Guard::by_name(name).unwrap_or_else(|| panic!("{VARIABLE}: there is no guard {name}"));
        names.split(',').filter(|name| !name.is_empty()).map(named).collect()
    };
    OFF.get_or_init(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guard_is_on_unless_it_is_named() {
        assert!(Guard::ALL.iter().all(|guard| on(*guard)));
    }

    #[test]
    fn names_are_unique_and_found_again() {
        for guard in Guard::ALL {
            assert_eq!(Guard::by_name(guard.name()), Some(*guard));
            assert!(!guard.witnesses().is_empty(), "{}", guard.name());
        }
        assert_eq!(Guard::by_name("Nothing"), None);
    }
}
