use std::collections::BTreeMap;

use drover_kit::adapter::Txn;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::meta::Elements;
use super::nested::owner;
use super::sweep::{delete_trimmed, is_live};
use super::*;
use crate::Db;
use crate::testing::{empty_db, run};

async fn fill(db: &mut Db<'_>, name: &[u8], count: u16) {
    let mut map = Map::open(db, name, Kind::Set).await.unwrap();
    for number in 0..count {
        map.insert(db, number.to_be_bytes().to_vec().into(), Bytes::new()).await.unwrap();
    }
    map.save(db).await.unwrap();
}

#[tokio::test]
async fn a_map_equals_its_model_while_it_grows_and_shrinks() {
    // With the padding, neighbouring elements differ only beyond the bytes that an extent's bound keeps.
    for (seed, kind, padding) in [(1, Kind::Hash, 0), (2, Kind::SortedSet, 0), (3, Kind::SortedSet, 200)] {
        let element = |random: &mut SmallRng| {
            let order = random.random_range(254..=255);
            let group = random.random();
            let last = random.random_range(0..4);
            [order, group].into_iter().chain(vec![255u8; padding]).chain([last]).collect()
        };
        compare_with_model(seed, kind, 3_000, element).await;
    }
}

#[tokio::test]
async fn long_elements_keep_their_order_wherever_they_differ_or_end() {
    let width = Txn::default().limits().key_bytes - meta_key(b"k").len() - size_of::<Generation>();
    let element = |random: &mut SmallRng| {
        let edge = |random: &mut SmallRng| width + 128 * random.random_range(0..5) + 1 - random.random_range(0..4);
        let mut element = vec![7u8; edge(random)];
        for _ in 0..2 {
            if let Some(byte) = element.get_mut(edge(random)) {
                *byte = [0, 8, 255][random.random_range(0..3)];
            }
        }
        element.into()
    };
    for (seed, turns) in (1..40).map(|seed| (seed, 30)).chain([(0, 1_500)]) {
        compare_with_model(seed, Kind::Hash, turns, element).await;
    }
}

async fn compare_with_model(seed: u64, kind: Kind, turns: usize, draw: impl Fn(&mut SmallRng) -> Bytes) {
    let db = &mut empty_db();
    let mut model = BTreeMap::<Bytes, Bytes>::new();
    let mut random = SmallRng::seed_from_u64(seed);
    for turn in 0..turns {
        let [element, start, end] = [(); 3].map(|()| draw(&mut random));
        let savepoint = db.txn.savepoint();
        let mut map = Map::open(db, b"k", kind).await.unwrap();
        if random.random_range(0..10) < [9, 5, 1][turn * 5 / turns % 3] {
            let value = Bytes::from(turn.to_string());
            let is_new = model.insert(element.clone(), value.clone()).is_none();
            assert_eq!(map.put(db, element, value).await.unwrap(), is_new);
        } else {
            let element = model.keys().next().filter(|_| turn % 8 > 0).cloned().unwrap_or(element);
            assert_eq!(map.get(db, &element).await.unwrap().as_ref(), model.get(&element));
            if model.remove(&element).is_some() {
                map.delete(db, &element).await.unwrap();
            }
        }
        let span = if turn % 10 == 0 { Span::all() } else { Span { start, end: Some(end) } };
        let mut expected: Vec<_> = model.iter().filter(|(element, _)| span.contains(element)).collect();
        assert_eq!(map.count(db, &span).await.unwrap(), expected.len() as u64);
        let reverse = random.random();
        let skip = random.random_range(0..3);
        let limit = random.random_range(0..20);
        if reverse {
            expected.reverse();
        }
        let page = map.page(db, &span, reverse, skip as u64, limit).await.unwrap();
        assert!(page.iter().map(|pair| (&pair.0, &pair.1)).eq(expected.into_iter().skip(skip).take(limit)));
        map.save(db).await.unwrap();
        assert_eq!(db.meta(b"k").await.unwrap().is_none(), model.is_empty());
        db.txn.release(savepoint);
    }
    let mut map = Map::open(db, b"k", kind).await.unwrap();
    let rows = tree::rows_of(&meta_key(b"k"), &map.generation().unwrap_or_default());
    for element in model.keys() {
        map.delete(db, element).await.unwrap();
    }
    assert_eq!(db.txn.count(rows).await, Ok(0));
}

#[tokio::test]
async fn the_stored_bounds_follow_removals_by_name() {
    let db = &mut empty_db();
    fill(db, b"k", 1_000).await;
    for number in 0..256u16 {
        let mut map = Map::open(db, b"k", Kind::Set).await.unwrap();
        map.delete(db, &number.to_be_bytes().to_vec().into()).await.unwrap();
        map.delete(db, &(999 - number).to_be_bytes().to_vec().into()).await.unwrap();
        map.save(db).await.unwrap();
    }
    let extents = db.meta(b"k").await.unwrap().unwrap().tree().unwrap().unwrap().extents;
    assert_eq!([&extents.all[0].low[..], &extents.all[0].high[..]], [256u16, 743].map(u16::to_be_bytes));
}

/// Hazard H83.
#[tokio::test]
async fn only_the_referenced_generation_is_live_and_a_lost_row_is_reported() {
    let db = &mut empty_db();
    fill(db, b"k\0", 700).await;
    db.remove(b"k\0").await.unwrap();
    fill(db, b"k\0", 600).await;
    let meta = db.meta(b"k\0").await.unwrap().unwrap();
    let mut rows = db.txn.keys(Interval::all(), usize::MAX).await.unwrap();
    assert_eq!(rows.len(), 1_301);
    rows.retain(|row| owner(row).is_some_and(|(_, at)| is_live(&at, meta.encoded().clone())));
    assert_eq!(rows.len(), 600);
    assert_eq!(rows[5], [&b"k\0\xff\0\x01"[..], &meta.generation().unwrap().unwrap(), &[0, 5]].concat());
    assert_eq!(owner(&"\0\0m\0\x01 an internal row".into()), None);

    db.txn.delete(rows[5].clone()).unwrap();
    let map = Map::open(db, b"k\0", Kind::Set).await.unwrap();
    assert_eq!(map.range(db, &Span::all(), false, usize::MAX).await, Err(damaged()));
}

#[tokio::test]
async fn a_list_that_has_lost_a_row_reports_damage_instead_of_another_value() {
    let db = &mut empty_db();
    assert_eq!(run(db, &format!("RPUSH l{}", " value".repeat(1000))).await, "1000");
    let front = db.txn.keys(with_prefix(b"l"), 2).await.unwrap().remove(1);
    db.txn.delete(front).unwrap();
    for command in ["LPOP l", "LINDEX l 0", "LRANGE l 0 3", "LPOS l value"] {
        assert!(run(db, command).await.contains("damaged"), "{command}");
    }
    assert_eq!(run(db, "RPOP l").await, "value");
}

#[tokio::test]
async fn a_row_that_is_longer_than_the_width_is_never_popped() {
    let db = &mut empty_db();
    run(db, &format!("ZADD z 1 {}", "a".repeat(3000))).await;
    let (type_state, Elements::Rows(mut tree)) = db.meta(b"z").await.unwrap().unwrap().collection().unwrap() else {
        panic!()
    };
    tree.width = Some(2000);
    db.store(b"z", &KeyMeta::of_collection(Kind::SortedSet, &type_state, &Elements::Rows(tree), None)).await.unwrap();
    assert!(run(db, "ZPOPMIN z").await.contains("limits.key_bytes was lowered"));
}

#[tokio::test]
async fn a_collection_leaves_its_tombstones_behind_and_keeps_its_expiry() {
    let db = &mut empty_db();
    let value = "v".repeat(3000);
    run(db, &format!("HSET k 0 {value} z 1")).await;
    run(db, "EXPIRE k 9").await;
    let mut generations = Vec::new();
    for field in 1..3000 {
        run(db, &format!("HSET k {field} v")).await;
        run(db, &format!("HDEL k {field}")).await;
        generations.push(db.meta(b"k").await.unwrap().unwrap().generation());
    }
    generations.dedup();
    assert_eq!(generations.len(), 3);
    assert_eq!([run(db, "HGETALL k").await, run(db, "TTL k").await], [format!("[0, {value}, z, 1]"), "9".into()]);
}

#[tokio::test]
async fn the_sweeper_spares_a_trimmed_row_that_a_push_has_taken() {
    let db = &mut empty_db();
    run(db, &format!("RPUSH l{}", " old".repeat(40_000))).await;
    assert_eq!(run(db, "LTRIM l 20000 20000").await, "OK");
    let rows = db.txn.keys(with_prefix(b"l"), usize::MAX).await.unwrap();
    assert_eq!(rows.len(), 40_001);
    assert_eq!([run(db, "LPUSH l front").await, run(db, "RPUSH l back").await], ["2", "3"]);
    delete_trimmed(db.txn, meta_key(b"l"), rows).await.unwrap();
    assert_eq!(run(db, "LRANGE l 0 -1").await, "[front, old, back]");
    assert_eq!(db.txn.count(with_prefix(b"l")).await, Ok(4));
}
