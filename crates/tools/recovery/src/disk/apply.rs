//! Applies a plan to one directory, in phases that a later run recognizes:
//!
//! | phase | recognized by | work |
//! |---|---|---|
//! | build | the old identity is in place | writes `RECOVERING`, then the new files in the scratch directory |
//! | retire | no identity, no `before-…` | moves the old files to `before-….tmp`, and renames that |
//! | install | `before-…` exists | moves the new files in, and renames `RECOVERING` to `RECOVERED` |
//!
//! The identity leaves first and arrives last, so that release 0.2, which ignores `RECOVERING`, refuses a mixture too.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use drover_datadir::offline::{self, GROUPS, IDENTITY, RAFTLOG, RECOVERED, RECOVERING, REPLACED, RETAINED};
use drover_datadir::{Identity, durable, keyspaces};
use drover_guards::{self as guards, Guard, Place, crash_point};
use drover_raftlog::{LogOptions, NodeLog};
use drover_types::NodeId;

use super::replay::Replayer;
use super::{SCRATCH, failed, files, lock, rewrite};
use crate::error::{RecoveryError, refused};
use crate::plan::{Plan, Survivor};

/// A directory that belongs to the recovered cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// Its node.
    pub node: NodeId,
    /// Where the old files were put.
    pub old_files: PathBuf,
    /// False if the plan had been applied before.
    pub changed: bool,
}

/// Rewrites the data directory of a stopped node. Safe to repeat, also after a crash. Blocks while it reads all rows.
///
/// # Errors
/// If the node runs, the plan is not for this directory as it is now, or the disk fails.
pub fn apply(plan: &Plan, root: &Path) -> Result<Recovered, RecoveryError> {
    apply_in_steps(plan, root, &|| crash_point(Place::RecoveryStep))
}

/// Calls `step_done` after each change to the directory.
pub(super) fn apply_in_steps(plan: &Plan, root: &Path, step_done: &dyn Fn()) -> Result<Recovered, RecoveryError> {
    plan.check()?;
    let _lock = lock(root)?;
    let old_files = root.join(format!("before-{}", plan.new_cluster));
    let work = Work { plan, root, scratch: root.join(SCRATCH), old_files: &old_files, step_done };
    let interrupted = |source| RecoveryError::Interrupted { root: root.to_owned(), source };
    let exists = |path: &Path| path.try_exists().map_err(failed(root));

    let resumes = exists(&root.join(RECOVERING))?;
    if resumes && fs::read(root.join(RECOVERING)).map_err(failed(root))? != plan.encode() {
        let advice = format!("finish that one, of which {} is a copy", root.join(RECOVERING).display());
        return Err(refused(format!("another plan is being applied to {}", root.display()), advice));
    }
    if !resumes || (exists(&root.join(IDENTITY))? && !exists(&old_files)?) {
        let identity = offline::identity(root)?;
        if identity.cluster == plan.new_cluster {
            return Ok(Recovered { node: identity.node, old_files, changed: false });
        }
        let built = work.check(&identity).and_then(|me| work.build(me, identity).map_err(failed(root)));
        if let Err(error) = built {
            work.discard().map_err(interrupted)?;
            return Err(error);
        }
    }
    work.retire().and_then(|()| work.install()).map_err(interrupted)?;
    Ok(Recovered { node: offline::identity(root)?.node, old_files, changed: true })
}

struct Work<'a> {
    plan: &'a Plan,
    root: &'a Path,
    scratch: PathBuf,
    old_files: &'a Path,
    step_done: &'a dyn Fn(),
}

impl Work<'_> {
    fn check(&self, identity: &Identity) -> Result<&Survivor, RecoveryError> {
        let plan = self.plan;
        let root = self.root.display();
        let again = "inspect it and plan again, with all surviving nodes";
        if identity.cluster != plan.old_cluster {
            let why =
                format!("the plan is for cluster {}, but {root} belongs to {}", plan.old_cluster, identity.cluster);
            return Err(refused(why, "check both paths"));
        }
        let me = plan.survivors.iter().find(|one| (one.node, one.store) == (identity.node, identity.store));
        let me =
            me.ok_or_else(|| refused(format!("the plan does not include {root} (node {})", identity.node), again))?;
        self.check_files().map_err(failed(self.root))?;
        if files::fingerprint(self.root) != me.fingerprint {
            return Err(refused(format!("{root} has changed since it was inspected"), again));
        }
        Ok(me)
    }

    /// Rules out what would stop the renames partway, or keep the node from using the new files.
    fn check_files(&self) -> io::Result<()> {
        if self.old_files.try_exists()? {
            return Err(io::Error::other(format!("{} exists already", self.old_files.display())));
        }
        files::remove(&self.scratch)?;
        durable::create_dir_all(&self.scratch)?;
        let new = self.scratch.metadata()?;
        let owner = self.root.join(IDENTITY).metadata()?.uid();
        if new.uid() != owner {
            return Err(io::Error::other(format!("user {owner} owns the files, so only that user may apply the plan")));
        }
        let is_elsewhere = |name: &&str| self.root.join(name).metadata().is_ok_and(|old| old.dev() != new.dev());
        match [RAFTLOG, GROUPS].into_iter().find(is_elsewhere) {
            Some(name) => Err(io::Error::other(format!("{name} is on another file system"))),
            None => Ok(()),
        }
    }

    fn build(&self, me: &Survivor, mut identity: Identity) -> io::Result<()> {
        let plan = self.plan;
        durable::write(&self.root.join(RECOVERING), &plan.encode())?;
        (self.step_done)();
        let groups = || plan.groups.iter().filter(|group| group.voter == me.node);
        let mut replayer = Replayer::open(self.root)?;
        durable::create_dir_all(&self.scratch.join(RAFTLOG))?;
        let log = NodeLog::open(&self.scratch.join(RAFTLOG), LogOptions::default())?;
        for group in groups() {
            let replica = match group.position {
                Some(_) => replayer.replay(group.id)?.filter(|replica| replica.position() == group.position),
                None => Some(replayer.empty(group.id)?),
            };
            let differs =
                || format!("group {} does not replay as planned, so the node needs a new inspection", group.id);
            let address = me.address.as_deref().expect("a valid plan has the address of every voter");
            rewrite::store(replica.ok_or_else(|| io::Error::other(differs()))?, plan, group, address)?;
            replayer.runtime.block_on(rewrite::log(log.group(group.id), group))?;
            (self.step_done)();
        }
        log.close()?;
        if guards::on(Guard::RecoveryNewCluster) {
            identity.cluster = plan.new_cluster;
        }
        let addresses: Vec<String> = plan.survivors.iter().filter_map(|one| one.address.clone()).collect();
        offline::write(&self.scratch, &identity, groups().map(|group| (group.id, group.replica)), &addresses)?;
        keyspaces::advance(&self.scratch, &plan.keyspace_map)?;
        [RAFTLOG, GROUPS].iter().try_for_each(|name| files::sync(&self.scratch.join(name)))?;
        durable::sync_dir(self.root)
    }

    /// Undoes a build.
    fn discard(&self) -> io::Result<()> {
        files::remove(&self.scratch)?;
        if self.root.join(RECOVERING).try_exists()? {
            fs::remove_file(self.root.join(RECOVERING))?;
        }
        durable::sync_dir(self.root)
    }

    fn retire(&self) -> io::Result<()> {
        // A killed run may not have synced its last rename.
        durable::sync_dir(self.root)?;
        if self.old_files.try_exists()? {
            return Ok(());
        }
        let partial = durable::temporary_name(self.old_files);
        durable::create_dir_all(&partial)?;
        for name in RETAINED.into_iter().filter(|name| self.root.join(name).exists()) {
            durable::write(&partial.join(name), &fs::read(self.root.join(name))?)?;
        }
        (self.step_done)();
        REPLACED.iter().try_for_each(|name| self.rename(&self.root.join(name), &partial.join(name)))?;
        self.rename(&partial, self.old_files)
    }

    fn install(&self) -> io::Result<()> {
        REPLACED.iter().rev().try_for_each(|name| self.rename(&self.scratch.join(name), &self.root.join(name)))?;
        if !self.root.join(IDENTITY).try_exists()? {
            let scratch = self.scratch.display();
            let old = self.old_files.display();
            return Err(io::Error::other(format!("{scratch} was deleted, so use {old} as the data directory")));
        }
        files::remove(&self.scratch)?;
        (self.step_done)();
        self.rename(&self.root.join(RECOVERING), &self.root.join(RECOVERED))
    }

    /// Durably renames `from` if it exists.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if from.try_exists()? {
            fs::rename(from, to).map_err(files::at(from))?;
            [to, from].into_iter().filter_map(Path::parent).try_for_each(durable::sync_dir)?;
            (self.step_done)();
        }
        Ok(())
    }
}
