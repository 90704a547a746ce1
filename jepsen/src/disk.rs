//! Per-node disks. Each is a loop-mounted ext4 image that can lose power or fill up without affecting the host.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, Setter, ioctl};

use crate::net::sh;

/// Size of each sparse image in bytes.
const DISK_BYTES: u64 = 1 << 30;
/// `EXT4_IOC_SHUTDOWN`: `_IOR('X', 125, __u32)`.
const EXT4_IOC_SHUTDOWN: Opcode = 0x8004_587D;
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: nothing more is written, not even the journal.
const NO_LOG_FLUSH: u32 = 2;
/// Name of the file that fills a disk.
const FILLER: &str = "filler";

/// The disks of all nodes. Dropping them unmounts them.
#[derive(Debug)]
pub struct Disks {
    dir: PathBuf,
    nodes: u64,
}

impl Disks {
    /// Makes and mounts a disk for each node, at `dir/nN`.
    ///
    /// # Errors
    /// If an image cannot be created or mounted.
    pub fn new(dir: &Path, nodes: u64) -> Result<Self> {
        let disks = Disks { dir: dir.to_owned(), nodes };
        for node in 1..=nodes {
            std::fs::create_dir_all(disks.mount_point(node))?;
            let image = disks.image(node);
            File::create(&image)
                .and_then(|file| file.set_len(DISK_BYTES))
                .with_context(|| image.display().to_string())?;
            sh("mkfs.ext4", &["-q", "-F", &image.display().to_string()])?;
            disks.mount(node)?;
        }
        Ok(disks)
    }

    fn image(&self, node: u64) -> PathBuf {
        self.dir.join(format!("disk{node}"))
    }

    fn mount_point(&self, node: u64) -> PathBuf {
        self.dir.join(format!("n{node}"))
    }

    fn mount(&self, node: u64) -> Result<()> {
        let image = self.image(node).display().to_string();
        let point = self.mount_point(node).display().to_string();
        sh("mount", &["-o", "loop", &image, &point])
    }

    /// Shuts down the file system, which loses unsynced data. [`Disks::replug`] restores it.
    ///
    /// # Errors
    /// If the file system refuses.
    pub fn cut_power(&self, node: u64) -> Result<()> {
        let root = File::open(self.mount_point(node))?;
        // SAFETY: the opcode is that of ext4's shutdown, which reads one u32.
        let done = unsafe { ioctl(&root, Setter::<EXT4_IOC_SHUTDOWN, u32>::new(NO_LOG_FLUSH)) };
        done.map_err(|error| anyhow!("cannot shut down the file system of node {node}: {error}"))
    }

    /// Remounts the disk, as after a power failure. The node must be down.
    ///
    /// # Errors
    /// If it cannot be mounted.
    pub fn replug(&self, node: u64) -> Result<()> {
        let point = self.mount_point(node);
        let image = self.image(node);
        let unmount = || sh("umount", &[&point.to_string_lossy()]);
        unmount()?;
        self.mount(node)?;
        if File::open(&point)?.sync_all().is_ok() {
            return Ok(());
        }
        // Any mount namespace that was created meanwhile keeps the dead file system alive, and mounting the same image
        // then returns it. A copy of the image gets a new one.
        unmount()?;
        let copy = image.with_extension("copy");
        sh("cp", &["--sparse=always", &image.to_string_lossy(), &copy.to_string_lossy()])?;
        std::fs::rename(copy, image)?;
        self.mount(node)
    }

    /// Fills a node's disk.
    ///
    /// # Errors
    /// If it cannot be filled.
    pub fn fill(&self, node: u64) -> Result<()> {
        let path = self.mount_point(node).join(FILLER);
        let filler = File::create(&path).with_context(|| path.display().to_string())?;
        let mut step = DISK_BYTES / 2;
        let mut size = 0;
        while step >= 1 << 16 {
            match rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), size, step) {
                Ok(()) => size += step,
                Err(Errno::NOSPC) => step /= 2,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error).with_context(|| format!("growing {}", path.display())),
            }
        }
        Ok(())
    }

    /// Frees the space taken by [`Disks::fill`].
    ///
    /// # Errors
    /// If the filler file cannot be removed.
    pub fn free(&self, node: u64) -> Result<()> {
        let directory = self.mount_point(node);
        let path = directory.join(FILLER);
        let removed = match std::fs::remove_file(&path) {
            // Without the sync, a power failure would restore the file.
            Ok(()) => File::open(directory).and_then(|directory| directory.sync_all()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        };
        removed.with_context(|| path.display().to_string())
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        for node in 1..=self.nodes {
            let _ = sh("umount", &["-l", &self.mount_point(node).display().to_string()]);
        }
    }
}

/// Whether this process may mount disk images.
pub(crate) fn can_mount() -> bool {
    rustix::process::geteuid().is_root() && Path::new("/dev/loop-control").exists()
}

/// Unmounts everything below a directory.
pub fn unmount_below(dir: &Path) {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    for point in points_below(&mounts, dir) {
        let _ = sh("umount", &["-l", &point]);
    }
}

fn points_below(mounts: &str, dir: &Path) -> Vec<String> {
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    points.filter(|point| Path::new(point).starts_with(dir)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_under_the_directory_are_found() {
        let mounts = "/dev/loop0 /tmp/drover-jepsen-7/n1 ext4 rw 0 0\n/dev/vda / ext4 rw 0 0\n\
                      /dev/loop1 /tmp/drover-jepsen-77/n1 ext4 rw 0 0\n";
        assert_eq!(points_below(mounts, Path::new("/tmp/drover-jepsen-7")), ["/tmp/drover-jepsen-7/n1"]);
    }
}
