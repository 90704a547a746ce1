//! Keeps the machine's other users out of a repository in a directory.
//!
//! The repository's directory is often a mount point, owned by root and world-readable, so this restricts its two
//! subdirectories instead. If the directory already denies access to others, this leaves group access as the operator
//! set it.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// These hold all of a repository's files.
const SUBDIRECTORIES: [&str; 2] = ["catalog", "data"];
const OTHERS: u32 = 0o007;
const GROUP: u32 = 0o070;
/// Marks a directory that a group shares, such as a volume with Kubernetes' `fsGroup`.
const SETGID: u32 = 0o2000;

fn is_open(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.mode() & OTHERS != 0)
}

pub fn is_exposed(root: &Path) -> bool {
    is_open(root) && SUBDIRECTORIES.iter().any(|name| is_open(&root.join(name)))
}

/// Restricts a directory to its owner, and to its group if it is setgid. This fails unless the process owns the
/// directory and the file system supports modes. A failure must not stop backups, so callers only warn if the
/// repository [`is_exposed`].
pub fn close(path: &Path) {
    let Ok(mode) = path.metadata().map(|found| found.mode()) else { return };
    let removed = if mode & SETGID == 0 { GROUP | OTHERS } else { OTHERS };
    let _ = fs::set_permissions(path, Permissions::from_mode(mode & !removed));
}

/// If other users can access `root`, creates and restricts its subdirectories. Runs before any backup is written into
/// them.
pub fn protect(root: &Path) {
    for path in SUBDIRECTORIES.iter().map(|name| root.join(name)).filter(|_| is_open(root)) {
        // Sync `root` here, because the store syncs only directory entries that it creates itself. Ignore errors: the
        // store's writes would fail too, and report the cause.
        let _ = fs::create_dir(&path).and_then(|()| File::open(root)?.sync_all());
        close(&path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, Location, Repository};

    async fn open(root: &Path, access: Access) -> bool {
        let location = Location::parse(root.to_str().unwrap(), [], false).unwrap();
        Repository::open(&location, access).await.unwrap().close().await.unwrap();
        location.is_exposed()
    }

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().mode() & 0o777
    }

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    #[tokio::test]
    async fn a_new_repository_is_for_its_owner_even_in_a_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let mounted = dir.path().join("mounted");
        fs::create_dir_all(mounted.join("lost+found")).unwrap();
        set_mode(&mounted, 0o755);
        assert!(!open(&new, Access::Create).await && !open(&mounted, Access::Create).await);
        assert_eq!([mode(&new), mode(&mounted.join("catalog")), mode(&mounted.join("data"))], [0o700; 3]);
    }

    #[tokio::test]
    async fn a_writer_closes_an_exposed_repository_but_not_to_a_group_that_shares_it() {
        for (root, inner, closed) in [(0o755, 0o755, 0o700), (0o2775, 0o2775, 0o770), (0o750, 0o755, 0o755)] {
            let dir = tempfile::tempdir().unwrap();
            let data = dir.path().join("data");
            open(dir.path(), Access::Create).await;
            fs::create_dir_all(&data).unwrap();
            set_mode(dir.path(), root);
            set_mode(&data, inner);
            assert_eq!(open(dir.path(), Access::Read).await, root != 0o750);
            assert!(!open(dir.path(), Access::Write).await);
            assert_eq!(mode(&data), closed);
        }
    }
}
