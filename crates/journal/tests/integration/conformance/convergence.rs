//! Replicas converge, and the background work keeps the namespace small.

use super::*;

pub async fn a_repeated_put_does_not_reorder_its_writer(site: Site) {
    let (journal, tap) = site.open().await;
    journal.apply(LOG.append(&1)).await.unwrap();
    journal.apply(LOG.append(&2)).await.unwrap();
    sleep(SOON).await;
    tap.deliver(0).await;
    assert_eq!(LOG.entries(&site.read().await.unwrap()).unwrap(), [1, 2]);
}

pub async fn clock_probes_let_an_idle_namespace_compact(site: Site) {
    let (writer, _) = site.open().await;
    for _ in 0..3 {
        add(&writer, 1).await;
    }
    let last = site.segments().await.pop().unwrap();
    let (idle, tap) = site.open_with(manual().sync_interval(SOON).compaction_segments(3).compaction_age(SOON)).await;
    until(async || !site.segments().await.contains(&last)).await;
    idle.close().await;
    assert!(tap.sent()[0].1.ends_with(br#""ops":[]}}"#));
    assert_eq!(site.count().await, 3);
}

pub async fn replicas_agree_after_a_soak(site: Site) {
    soak(site, 16).await;
}

/// Three processes write, tick, probe and compact at once, while PUTs fail and repeat.
pub async fn soak(site: Site, writes_each: i64) {
    let options = manual().sync_interval(5 * SOON).compaction_segments(4).compaction_age(SOON);
    let processes = join_all((0..3).map(|_| site.open_with(options.clone()))).await;
    let acknowledged = Cell::new(0);
    let work = async |id: i64, journal: &Journal, tap: &Tap| {
        let mut seen = 0;
        for n in 0..writes_each {
            journal.apply([COUNT.add(1), LOG.append(&(id * writes_each + n))]).await.unwrap();
            acknowledged.set(acknowledged.get() + 1);
            let before = acknowledged.get();
            match (n + id) % 16 {
                0 | 5 | 10 => assert!(flushed(journal).await >= before),
                1 | 6 | 11 => journal.compact().await.map(drop).unwrap(),
                2 | 12 => tap.deliver(tap.sent().len().saturating_sub(3)).await,
                7 => tap.once(Put, "/seg/", LoseResponse),
                _ => {}
            }
            if n % 100 == 99 {
                // An idle spell, for clock probes.
                sleep(25 * SOON).await;
            }
            let now = journal.snapshot();
            assert!(COUNT.get(&now) > seen, "the counter rises with every write");
            seen = COUNT.get(&now);
            assert_eq!(LOG.len(&now) as i64, seen, "batches are atomic");
        }
    };
    join_all((0..).zip(&processes).map(|(id, (journal, tap))| work(id, journal, tap))).await;
    until(async || site.segments().await.len() < 4).await;

    for (journal, _) in &processes {
        until(async || LOG.entries(&journal.snapshot()).unwrap() == LOG.entries(&site.read().await.unwrap()).unwrap())
            .await;
        journal.close().await;
    }
    let mut by_writer = LOG.entries(&site.read().await.unwrap()).unwrap();
    by_writer.sort_by_key(|entry| entry / writes_each);
    assert_eq!(by_writer, Vec::from_iter(0..3 * writes_each));
}
