use bytes::Bytes;
use drover_types::{Interval, JobId, KeyRole, Outcome, ReadReply, TxnId};

use super::*;

fn check<U: Untyped, R>(op: Op<U, R>, reply: U::Reply) -> Result<R, Error> {
    op.split().1.check(reply)
}

/// The reason of a failure, and whether its outcome is unknown.
fn failure<R>(result: Result<R, Error>) -> Option<(Reason, bool)> {
    result.err().map(|error| (error.reason, error.is_unknown()))
}

#[test]
fn a_wrong_reply_leaves_the_outcome_of_a_write_unknown() {
    let unknown = Some((Reason::Internal, true));
    assert_eq!(failure(check(group::forget_jobs(JobId(1)), GroupReply::Read(ReadReply::Refreshed))), unknown);
    assert_eq!(failure(check(write::delete_range(Interval::all()), GroupReply::Written(Outcome::Settled))), unknown);
    assert_eq!(failure(check(catalog::advance_floor(Timestamp::ZERO), CatalogReply::Done { changed: true })), unknown);
    assert_eq!(check(group::forget_jobs(JobId(1)), GroupReply::Moved(true)), Ok(true));
}

#[test]
fn a_wrong_reply_to_a_read_is_a_definite_error() {
    let get = read::get("k".into(), None);
    assert_eq!(failure(check(get, GroupReply::Moved(true))), Some((Reason::Internal, false)));
}

#[test]
fn a_batch_needs_one_version_for_each_key() {
    let get = read::batch_get(vec!["a".into(), "b".into()], Timestamp::ZERO);
    let reply = |count| GroupReply::Read(ReadReply::BatchGet { versions: vec![None; count] });
    assert_eq!(check(get.clone(), reply(2)), Ok(vec![None, None]));
    for count in [0, 1, 3] {
        assert_eq!(failure(check(get.clone(), reply(count))), Some((Reason::Internal, false)), "{count}");
    }
}

#[test]
fn only_a_claimed_key_leads_to_another_primary() {
    let lookup = |role| {
        let reply = GroupReply::Read(ReadReply::TxnOtherPrimary { primary: Bytes::from("p") });
        check(read::txn_status(TxnId([1; 16]), "k".into(), role), reply)
    };
    assert!(matches!(lookup(KeyRole::Claimed), Ok(read::TxnLookup::OtherPrimary(primary)) if primary == "p"));
    assert_eq!(failure(lookup(KeyRole::Primary)), Some((Reason::Internal, false)));
}
