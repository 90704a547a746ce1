//! Checks that a file system has hard links. Checkpoints, received snapshots and the table files of a move all need them,
//! and a replica that found out during apply would have to stop.

use std::path::Path;
use std::{fs, io};

use rustix::io::Errno;

use crate::DataDirError;

/// A killed process may leave these files behind.
pub(crate) const PROBES: [&str; 2] = ["link-probe", "link-probe.link"];

/// Refuses a locked directory in which, or in whose subdirectories for replicas, files cannot be linked.
///
/// # Errors
/// Only if links are unsupported. A full disk must not keep a node from starting.
pub fn require_hard_links(root: &Path) -> Result<(), DataDirError> {
    for path in [root.to_owned(), root.join(crate::GROUPS), root.join(crate::SNAPSHOTS)] {
        let [file, link] = PROBES.map(|name| path.join(name));
        let remove = || [&link, &file].map(|probe| fs::remove_file(probe).is_ok());
        remove();
        let linked = fs::File::create(&file).map(|_| fs::hard_link(&file, &link));
        remove();
        if let Ok(Err(error)) = linked
            && matches!(
                Errno::from_io_error(&error),
                Some(Errno::PERM | Errno::OPNOTSUPP | Errno::NOSYS | Errno::XDEV | Errno::MLINK)
            )
        {
            let source = io::Error::other(format!(
                "{error}; snapshots and moves need them; move the directory to a file system such as ext4 or XFS"
            ));
            return Err(DataDirError::Io { doing: "create hard links in", path, source });
        }
    }
    Ok(())
}
