//! Lists of cases that take too long together for every run of the tests.

/// The environment variable that says which third of such lists is run: `0`, `1` or `2`. Without it all of them are.
pub const VARIABLE: &str = "DROVER_THIRD";

/// What of `all` is to be run. Tests whose `offset`s follow upon each other run different thirds.
///
/// # Panics
/// If the variable is no number.
pub fn of_this_run<T>(all: impl IntoIterator<Item = T>, offset: usize) -> Vec<T> {
    let third =
        std::env::var(VARIABLE).ok().map(|third| third.parse().unwrap_or_else(|_| panic!("{VARIABLE}={third}")));
    share(all, offset, third)
}

fn share<T>(all: impl IntoIterator<Item = T>, offset: usize, third: Option<usize>) -> Vec<T> {
    let is_due = |place: usize| third.is_none_or(|third| (place + offset) % 3 == third % 3);
    all.into_iter().enumerate().filter(|(place, _)| is_due(*place)).map(|(_, case)| case).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_runs_have_it_all_and_so_have_three_tests_of_one_run() {
        assert_eq!(share(0..8, 1, None), (0..8).collect::<Vec<_>>());
        for fixed in 0..3 {
            let mut runs: Vec<i32> = (0..3).flat_map(|third| share(0..8, fixed, Some(third))).collect();
            let mut tests: Vec<i32> = (41..44).flat_map(|offset| share(0..8, offset, Some(fixed))).collect();
            runs.sort_unstable();
            tests.sort_unstable();
            assert_eq!((&runs, &tests), (&(0..8).collect(), &(0..8).collect()));
        }
    }
}
