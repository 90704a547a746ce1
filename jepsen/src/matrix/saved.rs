//! Finds the results of earlier runs, so that a tier can resume.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use crate::analysis::Results;
use crate::run::{INTERRUPTED, Test};

/// Returns the directory and the results of the cell's newest complete run, valid or not.
pub(super) fn newest(store: &Path, cell: &Test) -> Option<(PathBuf, Results)> {
    let runs = std::fs::read_dir(store.join(cell.name())).ok()?;
    let mut dirs: Vec<PathBuf> = runs.flatten().map(|entry| entry.path()).collect();
    dirs.sort();
    dirs.into_iter().rev().find_map(|dir| {
        // A run's steps depend on the cells that ran before it.
        let test = Test { steps: cell.steps.clone(), ..read::<Test>(&dir.join("test.json"))? };
        let results: Results = read(&dir.join("results.json"))?;
        (test == *cell && !results.problems.iter().any(|problem| problem == INTERRUPTED)).then_some((dir, results))
    })
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::analyze;
    use crate::run::Facts;

    #[test]
    fn a_failed_run_is_kept_and_an_interrupted_one_or_another_seed_is_not() {
        let store = tempfile::tempdir().unwrap();
        let cell = Test::default();
        assert_eq!(newest(store.path(), &cell), None);
        for (time, seed, problem) in [("1", 0, "older"), ("2", 0, "newer"), ("3", 0, INTERRUPTED), ("4", 9, "other")] {
            let dir = store.path().join(cell.name()).join(time);
            let test = Test { seed, ..cell.clone() };
            let results =
                analyze(&test, &Facts { problems: vec![problem.to_owned()], ..Facts::default() }, &[]).unwrap();
            std::fs::create_dir_all(&dir).unwrap();
            std::fs::write(dir.join("test.json"), serde_json::to_vec(&test).unwrap()).unwrap();
            std::fs::write(dir.join("results.json"), serde_json::to_vec(&results).unwrap()).unwrap();
        }
        assert_eq!(newest(store.path(), &cell).unwrap().1.problems, ["newer"]);
    }
}
