//! Tracks the paths that startup creates, and removes them if startup fails.

use std::path::{Path, PathBuf};

use anyhow::Context;
use drover_datadir::{DirLock, durable};

/// Newly created files and directories. Removes them on drop, unless [`keep`](Self::keep) was called.
#[derive(Debug, Default)]
pub struct CreatedPaths {
    /// The paths in creation order.
    paths: Vec<PathBuf>,
    /// Released after the cleanup, so that no other process starts during it.
    lock: Option<DirLock>,
}

impl CreatedPaths {
    /// Creates a directory and any missing parents.
    ///
    /// # Errors
    /// If a directory cannot be created.
    pub fn dir(&mut self, dir: &Path) -> anyhow::Result<()> {
        let missing: Vec<&Path> = dir.ancestors().take_while(|path| is_missing(path)).collect();
        self.paths.extend(missing.iter().rev().map(|path| path.to_path_buf()));
        durable::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))
    }

    /// Writes a new file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn file(&mut self, path: &Path, text: &str) -> anyhow::Result<()> {
        self.paths.push(path.to_owned());
        durable::write(path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Locks a directory until this is dropped.
    ///
    /// # Errors
    /// If another process holds the lock.
    pub fn lock(&mut self, dir: &Path) -> anyhow::Result<()> {
        let file = dir.join(DirLock::FILE);
        let missing = is_missing(&file);
        self.lock = Some(DirLock::acquire(dir)?);
        self.paths.extend(missing.then_some(file));
        Ok(())
    }

    /// Keeps everything created so far.
    pub fn keep(&mut self) {
        self.paths.clear();
    }
}

impl Drop for CreatedPaths {
    fn drop(&mut self) {
        for path in self.paths.drain(..).rev() {
            // `remove_dir` leaves a directory in place if another process added files to it.
            let _ = if path.is_dir() { std::fs::remove_dir(&path) } else { std::fs::remove_file(&path) };
        }
    }
}

fn is_missing(path: &Path) -> bool {
    !path.as_os_str().is_empty() && path.symlink_metadata().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(dir: &Path) -> Vec<String> {
        let mut found: Vec<String> = std::fs::read_dir(dir)
            .unwrap()
            .map(Result::unwrap)
            .flat_map(|entry| {
                let name = entry.file_name().into_string().unwrap();
                let below = if entry.path().is_dir() { tree(&entry.path()) } else { Vec::new() };
                below.into_iter().map(|below| format!("{name}/{below}")).chain([name.clone()]).collect::<Vec<_>>()
            })
            .collect();
        found.sort();
        found
    }

    /// Simulates a startup in `dir/a/b/c`, where `dir/a` already holds an unrelated file.
    fn make(dir: &Path, created: &mut CreatedPaths) {
        let home = dir.join("a/b/c");
        created.dir(&home).unwrap();
        created.dir(&home).unwrap();
        created.lock(&home).unwrap();
        created.file(&home.join("plan"), "text").unwrap();
    }

    #[test]
    fn drop_removes_only_created_paths_unless_kept() {
        let temp = tempfile::tempdir().unwrap();
        std::fs::create_dir(temp.path().join("a")).unwrap();
        std::fs::write(temp.path().join("a/mine"), "").unwrap();
        let before = tree(temp.path());
        let mut created = CreatedPaths::default();
        make(temp.path(), &mut created);
        assert_eq!(tree(temp.path()), ["a", "a/b", "a/b/c", "a/b/c/LOCK", "a/b/c/plan", "a/mine"]);
        drop(created);
        assert_eq!(tree(temp.path()), before);

        // A file that another process added survives.
        let mut created = CreatedPaths::default();
        make(temp.path(), &mut created);
        std::fs::write(temp.path().join("a/b/theirs"), "").unwrap();
        drop(created);
        assert_eq!(tree(temp.path()), ["a", "a/b", "a/b/theirs", "a/mine"]);

        let mut created = CreatedPaths::default();
        make(temp.path(), &mut created);
        created.keep();
        drop(created);
        assert_eq!(tree(temp.path()), ["a", "a/b", "a/b/c", "a/b/c/LOCK", "a/b/c/plan", "a/b/theirs", "a/mine"]);
    }

    #[test]
    fn a_lock_that_another_process_holds_is_left_alone() {
        let temp = tempfile::tempdir().unwrap();
        let held = DirLock::acquire(temp.path()).unwrap();
        let mut created = CreatedPaths::default();
        assert!(created.lock(temp.path()).is_err());
        drop(created);
        assert_eq!(tree(temp.path()), ["LOCK"]);
        drop(held);
    }
}
