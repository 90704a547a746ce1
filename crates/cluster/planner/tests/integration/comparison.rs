//! The verdict on the digests of a span.

use drover_planner::comparison::Round;
use drover_wire::proto::storage::v1::Comparison;

/// Has one digest per voter, or `-` for one that is down.
fn round(digests: &str, next: &str) -> Round {
    let up = (1..).zip(digests.bytes()).filter(|(_, digest)| *digest != b'-');
    let voters = digests.len();
    let digests = up.map(|(node, digest)| (node, digest.into())).collect();
    Round { index: 9, membership: 3, voters, digests, next: next.into() }
}

#[test]
fn only_a_majority_of_all_voters_outvotes_a_replica() {
    for digests in ["aab", "baa", "aaab", "abaca", "aab-a"] {
        let majority_digest = u128::from(b'a').to_be_bytes().to_vec().into();
        let expected = Comparison { differed_ms: 5, majority_index: 9, majority_digest, ..Default::default() };
        assert_eq!(round(digests, "m").verdict(Comparison::default(), 5), expected, "{digests}");
    }
    for digests in ["ab", "abc", "ab-", "aabb", "aab-", "aab--"] {
        let expected = Comparison { differed_ms: 5, disputed_in: Some(3), ..Default::default() };
        assert_eq!(round(digests, "m").verdict(Comparison::default(), 5), expected, "{digests}");
    }
}

#[test]
fn a_pass_counts_only_if_every_voter_agreed_on_every_span() {
    for (first, last, compared_ms) in [("aaa", "bbb", 5), ("a", "b", 5), ("aa-", "bbb", 1), ("aaa", "b-b", 1)] {
        let half = round(first, "m").verdict(Comparison { compared_ms: 1, ..Default::default() }, 5);
        assert_eq!((&half.cursor[..], half.compared_ms), (&b"m"[..], 1));
        let done = round(last, "").verdict(half, 7);
        assert_eq!((done.cursor.len(), done.compared_ms, done.differed_ms), (0, compared_ms, 0), "{first} {last}");
    }
}

/// Hazard H101.
#[test]
fn a_replica_that_was_added_during_a_dispute_does_not_settle_it() {
    let disputed = round("ab-", "").verdict(Comparison::default(), 5);
    for (digests, membership, expected) in
        [("aba", 3, (9, None)), ("aba", 4, (0, Some(3))), ("a-a", 4, (0, Some(3))), ("aa", 4, (0, None))]
    {
        let mut round = round(digests, "");
        round.membership = membership;
        let after = round.verdict(disputed.clone(), 7);
        assert_eq!((after.majority_index, after.disputed_in), expected, "{digests} in {membership}");
    }
}
