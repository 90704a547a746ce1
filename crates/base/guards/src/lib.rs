//! Drover's named safety guards, and a test-only switch that disables them.
//!
//! A guard is a mechanism that one of Drover's guarantees depends on, such as a gate, the order of two steps or a
//! safety margin. The code calls [`on`] where it enforces the guard. In production, [`on`] is the constant `true` and
//! reads no environment variable.
//!
//! Workspace test builds have the `fault-injection` feature, which disables the guards listed in `DROVER_GUARDS_OFF`.
//! Each [`Guard`] names tests that must then fail, and `scripts/cargo run -p xtask -- guards` verifies that they do.
//! `docs/internals/hazards.md` maps hazards to guards. Release builds never include the switch, regardless of their
//! features.
//!
//! This crate knows nothing about its callers.

mod crash;
mod guard;

pub use crash::{
    BUG_MESSAGE, CRASH_AT, CRASH_FILE, CRASH_MESSAGE, CrashPoint, HOLD, HOLD_MESSAGE, INJECT, InjectedBug, JobMark,
    KEEP, Moment, MoveEntry, Place, TxnEntry, crash_point, crashes_are_possible, is_held_at, is_injected, pauses_at,
};
pub use guard::{Guard, Witness};

/// The environment variable with a comma-separated list of guards to disable.
pub const VARIABLE: &str = "DROVER_GUARDS_OFF";

/// Whether `guard` is enabled.
#[cfg(not(all(feature = "fault-injection", debug_assertions)))]
#[inline]
pub const fn on(_guard: Guard) -> bool {
    true
}

/// Returns the disabled guards.
#[cfg(not(all(feature = "fault-injection", debug_assertions)))]
#[must_use]
pub const fn out() -> &'static [Guard] {
    &[]
}

/// Whether `guard` is enabled, meaning that [`VARIABLE`] does not list it. The variable is read only once.
///
/// # Panics
/// If the variable lists an unknown guard.
#[cfg(all(feature = "fault-injection", debug_assertions))]
#[inline]
pub fn on(guard: Guard) -> bool {
    !out().contains(&guard)
}

/// Returns the disabled guards.
///
/// # Panics
/// If [`VARIABLE`] lists an unknown guard.
#[cfg(all(feature = "fault-injection", debug_assertions))]
#[must_use]
pub fn out() -> &'static [Guard] {
    static OFF: std::sync::OnceLock<Vec<Guard>> = std::sync::OnceLock::new();
    let read = || {
        let names = std::env::var(VARIABLE).unwrap_or_default();
        let named = |name: &str| Guard::by_name(name).unwrap_or_else(|| panic!("{VARIABLE}: unknown guard {name}"));
        names.split(',').filter(|name| !name.is_empty()).map(named).collect()
    };
    OFF.get_or_init(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guards_are_enabled_by_default() {
        assert!(Guard::ALL.iter().all(|guard| on(*guard)));
    }

    #[test]
    fn guard_names_are_unique_and_round_trip() {
        for guard in Guard::ALL {
            assert_eq!(Guard::by_name(guard.name()), Some(*guard));
            assert!(!guard.witnesses().is_empty(), "{}", guard.name());
        }
        assert_eq!(Guard::by_name("Nothing"), None);
    }
}
