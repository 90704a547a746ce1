//! Keeps the machine's other users out of a data directory. Its group is the operator's choice, as with `fsGroup`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use crate::{GROUPS, RAFTLOG, SNAPSHOTS};

const OTHERS: u32 = 0o007;

/// Takes away the access of other users. Only the owner of `root` can.
pub(crate) fn close(root: &Path) -> io::Result<()> {
    fs::set_permissions(root, Permissions::from_mode(root.metadata()?.mode() & !OTHERS))
}

/// Whether other users have access. The root of a volume often has another owner, and then it is enough that the
/// subdirectories with values are closed.
pub(crate) fn is_open(root: &Path) -> bool {
    let Ok(outer) = root.metadata() else { return false };
    let mut inner = [RAFTLOG, GROUPS, SNAPSHOTS].into_iter().filter_map(|name| root.join(name).metadata().ok());
    outer.mode() & OTHERS != 0 && inner.any(|inner| inner.uid() == outer.uid() || inner.mode() & OTHERS != 0)
}
