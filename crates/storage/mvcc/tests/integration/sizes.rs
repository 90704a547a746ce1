//! Size estimates of intervals.

use drover_types::{Interval, ShardId};

use crate::support::{Fixture, SHARD, interval, key, ts, value};

#[test]
fn sizes_are_the_same_before_and_after_a_flush() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    let write = |at| {
        let mut batch = store.batch();
        for row in 0..10_000 {
            batch.put_version(SHARD, &key(format!("{row:04}")), ts(at), &value(vec![b'v'; 470])).unwrap();
        }
        batch.commit().unwrap();
    };
    let assert_versions = |versions: u64, unflushed: u64| {
        let sizes = store.size_estimator().unwrap();
        for (part, rows) in [(Interval::all(), 10_000), (interval("2", Some("3")), 1_000), (interval("7", None), 3_000)]
        {
            let bytes = sizes.bytes(SHARD, &part);
            let expected = versions * rows * 500;
            assert!(bytes.abs_diff(expected) <= expected / 10, "{part}: {bytes}, not {expected}");
            let bytes = store.unflushed_bytes(SHARD, &part).unwrap();
            let expected = unflushed * rows * 500;
            assert!(bytes.abs_diff(expected) <= expected / 10, "{part}: {bytes} unflushed, not {expected}");
        }
        assert_eq!(sizes.bytes(SHARD, &interval("a", None)), 0);
        assert_eq!(sizes.bytes(ShardId(SHARD.0 + 1), &Interval::all()), 0);
    };
    assert_versions(0, 0);
    write(1);
    assert_versions(1, 1);
    store.flush().unwrap();
    assert_versions(1, 0);
    write(2);
    assert_versions(2, 1);
}
