//! The location and permissions of the history file.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The history contains values, so only its owner may read it.
const OWNER_ONLY: u32 = 0o600;

/// The default path: `drover/history` in the XDG state directory. `None` if neither variable is an absolute path.
pub fn default_path(state_home: Option<OsString>, home: Option<OsString>) -> Option<PathBuf> {
    // The XDG specification says to ignore relative paths.
    let absolute = |path: OsString| Some(PathBuf::from(path)).filter(|path| path.is_absolute());
    let directory = state_home.and_then(absolute).or_else(|| Some(home.and_then(absolute)?.join(".local/state")))?;
    Some(directory.join("drover/history"))
}

/// Creates the parent directory, and restricts an existing history file to its owner.
///
/// # Errors
/// If the directory cannot be created, or the path exists but is not a regular file or belongs to another user.
pub fn prepare(path: &Path) -> io::Result<()> {
    if let Some(directory) = path.parent().filter(|directory| !directory.as_os_str().is_empty()) {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    match fs::metadata(path) {
        // Never change the mode of a device.
        Ok(found) if !found.is_file() => Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file")),
        Ok(_) => fs::set_permissions(path, Permissions::from_mode(OWNER_ONLY)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_path_follows_xdg() {
        let table = [
            (Some("/state"), Some("/home/a"), Some("/state/drover/history")),
            (None, Some("/home/a"), Some("/home/a/.local/state/drover/history")),
            (Some(""), Some("/home/a"), Some("/home/a/.local/state/drover/history")),
            (Some("relative"), Some("/home/a"), Some("/home/a/.local/state/drover/history")),
            (None, Some("relative"), None),
            (None, None, None),
        ];
        for (state, home, expect) in table {
            let path = default_path(state.map(OsString::from), home.map(OsString::from));
            assert_eq!(path, expect.map(PathBuf::from), "{state:?} {home:?}");
        }
    }

    #[test]
    fn the_history_file_is_restricted_to_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("made/on/the/way/history");
        prepare(&path).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(path.parent().unwrap()), 0o700);
        assert!(!path.exists());
        fs::write(&path, "put secret 1\n").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        prepare(&path).unwrap();
        assert_eq!(mode(&path), 0o600);
        // A device keeps its mode.
        assert_eq!(prepare(dir.path()).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        let before = mode(Path::new("/dev/null"));
        assert!(prepare(Path::new("/dev/null")).is_err());
        assert_eq!(mode(Path::new("/dev/null")), before);
    }
}
