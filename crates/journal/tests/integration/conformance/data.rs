//! Replay does not alter data.

use super::*;

const BIG: i64 = (1 << 53) + 1;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Key {
    zone: i64,
    inner: Vec<Key>,
}

/// The fields of [`Key`] in another order.
#[derive(Serialize, Deserialize)]
struct Reordered {
    inner: Vec<Reordered>,
    zone: i64,
}

pub async fn large_integers_and_struct_keys_survive_segment_and_rollup(site: Site) {
    let key = |zone| Key { zone, inner: vec![Key { zone, inner: vec![] }] };
    let scalar = Scalar::<Key>::new("scalar");
    let set = Set::<Key>::new("set");
    let ints = IntMap::<Key>::new("ints");
    let map = Map::<Key, Option<u64>>::new("map");
    let check = |now: Snapshot| {
        assert_eq!(COUNT.get(&now), BIG);
        assert_eq!(LOG.entries(&now).unwrap(), [BIG, i64::MIN]);
        assert_eq!(scalar.get(&now).unwrap(), Some(key(BIG)));
        assert_eq!(set.members(&now).unwrap(), [key(BIG)]);
        assert_eq!(ints.keys(&now).unwrap(), [key(BIG)]);
        assert_eq!(ints.entries(&now).unwrap(), [(key(BIG), -BIG)]);
        assert_eq!(map.keys(&now).unwrap(), [key(0), key(BIG)]);
        assert_eq!(map.entries(&now).unwrap(), [(key(0), None), (key(BIG), Some(u64::MAX))]);
        let same = Reordered { zone: BIG, inner: vec![Reordered { zone: BIG, inner: vec![] }] };
        assert!(Set::<Reordered>::named("set").contains(&now, &same).unwrap());
    };
    let (journal, _) = site.open().await;
    let before = journal.snapshot();
    journal.apply([COUNT.add(BIG), LOG.append(&BIG), LOG.append(&i64::MIN), scalar.set(&key(BIG))]).await.unwrap();
    journal.apply([set.add(&key(BIG)), set.remove(&key(BIG - 1)), ints.add(&key(BIG), -BIG)]).await.unwrap();
    journal.apply([map.set(&key(BIG), &Some(u64::MAX)), map.set(&key(0), &None)]).await.unwrap();
    assert_eq!(COUNT.get(&before), 0);
    check(journal.snapshot());
    check(site.read().await.unwrap());
    assert_eq!(journal.compact().await.unwrap(), 3);
    assert_eq!(site.segments().await, []);
    check(site.read().await.unwrap());
}

pub async fn namespaces_are_independent(site: Site) {
    let other = Site::new(&site.store, &format!("{}-2", site.namespace));
    add(&site.open().await.0, 1).await;
    add(&other.open().await.0, 10).await;
    assert_eq!((site.count().await, other.count().await), (1, 10));
}
