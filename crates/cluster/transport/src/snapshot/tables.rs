//! Checks the rows of each received table file while later files still arrive.
//!
//! A failed check decides nothing. The installation then inspects the whole snapshot, and reports what it finds.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::Mutex;

use super::manifest::{self, Content, ManifestFile};
use super::send::pooled;
use super::staging::Staging;
use crate::service::NodeService;

/// The checks of one transfer.
#[derive(Clone)]
pub(super) struct TableChecks {
    service: Arc<dyn NodeService>,
    /// The lock is held during a check, so a transfer uses at most one thread for them.
    passed: Arc<Mutex<BTreeSet<Content>>>,
}

impl TableChecks {
    pub(super) fn new(service: Arc<dyn NodeService>) -> Self {
        Self { service, passed: Arc::default() }
    }

    /// Whether the complete table at `path` is valid. Reads it unless it has already passed.
    pub(super) async fn check(&self, content: Content, path: PathBuf) -> bool {
        let mut passed = self.passed.lock().await;
        if passed.contains(&content) {
            return true;
        }
        let service = Arc::clone(&self.service);
        let is_valid = pooled(move || Ok(service.is_valid_table(&path))).await.unwrap_or(false);
        if is_valid {
            passed.insert(content);
        }
        is_valid
    }

    /// Whether all tables among `files` are valid, including those that an earlier transfer has staged.
    pub(super) async fn check_all(&self, files: &[ManifestFile], staging: &Staging) -> bool {
        for file in files {
            if manifest::is_table(&file.name) && !self.check(file.content, staging.path_of(file.content)).await {
                return false;
            }
        }
        true
    }
}
