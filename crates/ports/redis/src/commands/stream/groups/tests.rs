//! Groups whose maps have rows of their own. The differential test compares small ones with Redis.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::testing::{empty_db, run};

#[tokio::test]
async fn every_listing_matches_a_model_through_claims_acknowledgements_and_renames() {
    let db = &mut empty_db();
    let rng = &mut SmallRng::seed_from_u64(1);
    for id in 1..=2000 {
        run(db, &format!("XADD s {id} f v")).await;
    }
    run(db, "XGROUP CREATE s g 0").await;
    run(db, "XREADGROUP GROUP g 0 STREAMS s >").await;
    // The consumer and the idle time of each id.
    let mut model: BTreeMap<u32, (u32, u32)> = (1..=2000).map(|id| (id, (0, 0))).collect();
    for step in 1..=120 {
        let [consumer, idle, start] = [3, 100, 1800].map(|end| rng.random_range(0..end));
        let ids = start + 1..=start + rng.random_range(1..200);
        let words: String = ids.clone().flat_map(|id| [id.to_string(), " ".into()]).collect();
        if step % 40 == 5 {
            let consumer = step / 40;
            let removed = model.extract_if(.., |_, (owner, _)| *owner == consumer).count();
            assert_eq!(run(db, &format!("XGROUP DELCONSUMER s g {consumer}")).await, removed.to_string());
            assert_eq!([run(db, "RENAME s t").await, run(db, "COPY t s").await], ["OK", "1"]);
        } else if step % 4 == 0 {
            let removed = ids.filter_map(|id| model.remove(&id)).count();
            assert_eq!(run(db, &format!("XACK s g {words}")).await, removed.to_string());
        } else {
            run(db, &format!("XCLAIM s g {consumer} 0 {words} IDLE {idle} FORCE JUSTID")).await;
            model.extend(ids.map(|id| (id, (consumer, idle))));
        }
        let [min_idle, start, count] = [110, 1000, 400].map(|end| rng.random_range(0..end));
        for name in ["", "1"] {
            let found =
                model.range(start..).filter(|(_, (owner, idle))| *idle >= min_idle && (name.is_empty() || *owner == 1));
            let lines = found.take(count as usize).map(|(id, (owner, idle))| format!("[{id}-0, {owner}, {idle}, 1]"));
            let expected = format!("[{}]", lines.collect::<Vec<_>>().join(", "));
            assert_eq!(run(db, &format!("XPENDING s g IDLE {min_idle} {start} + {count} {name}")).await, expected);
        }
    }
}

#[tokio::test]
async fn a_read_without_a_count_takes_a_backlog_in_parts_and_then_writes_nothing() {
    let db = &mut empty_db();
    for id in 1..=10_001 {
        run(db, &format!("XADD s {id} f v")).await;
    }
    run(db, "XGROUP CREATE s g 0").await;
    for expected in [10_000, 1, 0] {
        let savepoint = db.txn.savepoint();
        assert_eq!(run(db, "XREADGROUP GROUP g c STREAMS s >").await.matches('v').count(), expected);
        assert_eq!(db.txn.has_written_since(&savepoint), expected > 0);
    }
}
