//! Range scans.

use drover_guards::Place;
use drover_mvcc::{HeadKey, LiveRead, StoreSnapshot};
use drover_types::{CatalogVersion, ScanPage, ScanRequest};

use super::page::PageBuilder;
use super::{Admitted, Visibility};
use crate::cell::View;
use crate::error::ReadError;
use crate::gate::conditions::live;
use crate::handle::FsmHandle;

impl FsmHandle {
    /// Reads one page of a scan. The gates check the request's whole interval, and the number of scanned rows is
    /// bounded. A page has a cursor but no rows if every scanned key was deleted, expired or newer than the snapshot.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn scan_page(&self, request: &ScanRequest, observed: Option<CatalogVersion>) -> Result<ScanPage, ReadError> {
        self.scan_with(&self.view(), request, observed, None)
    }

    /// With a `visibility`, the page may also have dead keys, so none are skipped.
    pub(super) fn scan_with(
        &self,
        view: &View,
        request: &ScanRequest,
        observed: Option<CatalogVersion>,
        visibility: Option<Visibility>,
    ) -> Result<ScanPage, ReadError> {
        let admitted = Admitted::check(view, &request.interval, observed, Some(request.read_ts))?;
        admitted.interval_unlocked(request.read_ts)?;
        drover_seams::blocking::reached(Place::ScanAdmitted);
        let mut parts: Vec<_> = admitted.parts().collect();
        if request.reverse {
            parts.reverse();
        }
        let mut page = PageBuilder::new(request);
        page.visibility = visibility.unwrap_or(live);
        let snapshot = &view.snapshot;
        let at = request.read_ts;
        let reverse = request.reverse;
        for (owned, part) in parts {
            if request.keys_only || request.count_only || request.prefixes_only {
                let mut visit = |key: HeadKey<'_>, version, read_bytes| page.visit_head(key, version, read_bytes);
                let scan =
                    if visibility.is_some() { StoreSnapshot::scan_heads } else { StoreSnapshot::scan_live_heads };
                scan(snapshot, owned.shard, &part, at, reverse, &mut visit)?;
            } else {
                let mut visit = |key, version| page.visit(key, version);
                match visibility {
                    Some(_) => snapshot.scan_keys(owned.shard, &part, at, reverse, &mut visit)?,
                    None => {
                        snapshot.scan_live(owned.shard, &part, LiveRead { at, dead_by: at, reverse }, &mut visit)?
                    }
                }
            }
            if page.is_stopped() {
                break;
            }
        }
        self.recheck_snapshot(&request.interval, request.read_ts)?;
        Ok(page.finish())
    }
}
