use std::collections::BTreeSet;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::builder::step;
use super::*;
use crate::rows::{Kind, Map, meta_key, with_prefix};
use crate::testing::{empty_db, run};

#[test]
fn golden_bytes() {
    let node = Node(vec![Entry::default(), Entry { start: "ab".into(), count: 300, child: Some(7) }]);
    let changes = vec![(Bytes::from("a"), 1), (Bytes::new(), -1)];
    let log = encode_log(&changes).unwrap();
    assert_eq!(node.encode(), b"\0\0\0\x02ab\xac\x02\x07"[..]);
    assert_eq!(log, [&b"\x01\x01a\x02\0"[..], &[0; 507]].concat());
    assert_eq!((Node::decode(node.encode()), decode_log(log)), (Some(node), Some(changes)));
    assert_eq!(log_key(&Tree::new(*b"12345670"), b"k"), "k12345672\0\0\0\0\0\0\0\0");
}

#[tokio::test]
async fn ranks_equal_a_model_while_the_index_grows_shrinks_and_is_deleted() {
    // Long starts make the tree deep. Beyond `START_BYTES`, only the first byte separates elements.
    for (seed, padding) in [(1, 0), (2, 500), (3, 500), (4, 600)] {
        let db = &mut empty_db();
        let mut model = BTreeSet::<u16>::new();
        let mut random = SmallRng::seed_from_u64(seed);
        let element = |it: u16| Bytes::from([&[(it >> 9) as u8][..], &vec![7; padding], &it.to_be_bytes()].concat());
        for turn in 0..240 {
            let savepoint = db.txn.savepoint();
            let [first, low, high] = [(); 3].map(|()| random.random_range(0..4000u16));
            let mut map = Map::open(db, b"k", Kind::Set).await.unwrap();
            let adds = random.random_bool([0.9, 0.1][turn / 80 % 2]);
            for number in first..first + [1, 20, 700][turn % 3] {
                if adds && model.insert(number) {
                    map.insert(db, element(number), Bytes::new()).await.unwrap();
                } else if !adds && model.remove(&number) {
                    map.delete(db, &element(number)).await.unwrap();
                }
            }
            let span = Span { start: element(low / 2), end: (high > 500).then(|| element(high)) };
            let mut expected = Vec::from_iter(model.range(low / 2..).filter(|it| high <= 500 || **it < high).copied());
            assert_eq!(map.count(db, &span).await, Ok(expected.len() as u64), "seed {seed}, turn {turn}");
            for reverse in [false, true] {
                let skip = random.random_range(0..expected.len() + 99);
                let page = map.page(db, &span, reverse, skip as u64, 2).await.unwrap();
                let wanted = expected.iter().skip(skip).take(2).map(|it| element(*it));
                assert!(page.into_iter().map(|pair| pair.0).eq(wanted), "seed {seed}, turn {turn}");
                expected.reverse();
            }
            map.save(db).await.unwrap();
            step(db.txn, meta_key(b"k"), element(low)).await.unwrap();
            db.txn.release(savepoint);
        }
    }
}

#[tokio::test]
async fn a_damaged_index_fails_no_command_and_is_built_again() {
    // The log, the root, and all nodes below it. Long members make the tree deep.
    for (ids, removed) in [(LOG..=LOG, 0), (ROOT..=ROOT, 1), (ROOT + 1..=NodeId::MAX, 0), (ROOT + 1..=NodeId::MAX, 9)] {
        let db = &mut empty_db();
        let meta = meta_key(b"z");
        let rank = format!("ZRANK z {:0200}", 300);
        run(db, &format!("ZADD z{}", String::from_iter((0..1_500).map(|it| format!(" 0 {it:0200}"))))).await;
        step(db.txn, meta.clone(), "t".into()).await.unwrap();
        let tree = db.meta(b"z").await.unwrap().unwrap().tree().unwrap().unwrap();
        let [first, last] = [ids.start(), ids.end()].map(|id| Interval::point(key(&tree.index_prefix(&meta), *id)));
        for row in db.txn.keys(first.hull(&last), 99).await.unwrap() {
            db.txn.put(row, Bytes::new(), None).unwrap();
        }
        let leaf = async |txn: &mut Txn| {
            Index::open(txn, &tree, &meta, &[]).await.unwrap().find(txn, Target::Rank(1_800)).await.unwrap()
        };
        let Leaf { span, count, .. } = leaf(db.txn).await;
        assert!(count > LONG_SCAN && run(db, &rank).await == "300", "{ids:?}");
        if removed > 0 {
            run(db, &format!("ZPOPMIN z {removed}")).await;
        } else {
            let mut next = Some(span.start);
            while let Some(element) = next {
                next = step(db.txn, meta.clone(), element).await.unwrap();
            }
            assert!(leaf(db.txn).await.count <= LONG_SCAN, "{ids:?}");
        }
        assert_eq!(run(db, &rank).await, (300 - removed).to_string());
    }
}

/// The test deletes the rows that a command must not need, so that a longer scan would give another reply.
#[tokio::test]
async fn a_rank_in_the_middle_reads_one_leaf_at_any_size() {
    for size in [2_000, 12_000] {
        let db = &mut empty_db();
        let half = size / 2;
        run(db, &format!("ZADD z{}", String::from_iter((0..size).map(|it| format!(" {it} {it}"))))).await;
        run(db, &format!("RPUSH l{}", String::from_iter((0..=size).map(|it| format!(" {it}"))))).await;
        run(db, &format!("LREM l 1 {}", size - 99)).await;
        for name in [b"z", b"l"] {
            let rows = db.txn.keys(with_prefix(name), usize::MAX).await.unwrap();
            let mut next = Some("s".into());
            while let Some(element) = next {
                next = step(db.txn, meta_key(name), element).await.unwrap();
            }
            let rows = &rows[rows.len() - size..];
            for row in rows[64..half - 64].iter().chain(&rows[half + 64..size - 256]) {
                db.txn.delete(row.clone()).unwrap();
            }
        }
        for line in ["ZRANK z #", "ZCOUNT z # inf", "ZRANGE z # #", "ZRANGEBYSCORE z 0 inf LIMIT # 1", "LINDEX l #"] {
            let reply = run(db, &line.replace('#', &half.to_string())).await;
            assert_eq!(reply.trim_matches(['[', ']']), half.to_string(), "{line}");
        }
    }
}
