//! What nodes exchange for an ingestion.

use drover_types::ingestion::{Claim, ClaimRequest};
use drover_types::{CatalogVersion, Interval, ShardId, Step, Timestamp};
use drover_wire::{GroupOp, GroupReply};

use super::Case;
use super::group::{answer, call};

pub fn cases() -> Vec<Case> {
    let ts = Timestamp::from_raw;
    let interval = Interval::point("k");
    let request = ClaimRequest { interval, snapshot: ts(5), observed_version: CatalogVersion(7), timestamps: 3 };
    let claim = Claim { first_ts: ts(8), step: Step::new(4).unwrap(), shard: ShardId(2) };
    vec![
        call("GroupRequest/claim", GroupOp::Claim(request)),
        call("GroupRequest/ingest", GroupOp::Ingest { command: "c".into() }),
        call("GroupRequest/release_claim", GroupOp::ReleaseClaim { first_ts: ts(8) }),
        answer("GroupResponse/claimed", Ok(GroupReply::Claimed(claim))),
    ]
}
