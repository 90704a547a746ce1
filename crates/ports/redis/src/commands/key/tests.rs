use crate::testing::{empty_db, golden, run};

#[tokio::test]
async fn expiries_obey_their_conditions_and_end_in_the_year_4199() {
    golden(
        "> SET a 1
        OK
        > EXPIRE a 10 GT
        0
        > PEXPIRE a 10500 LT
        1
        > TTL a
        11
        > EXPIRE a 5 NX
        0
        > EXPIRE a 9223372036854775
        ERR invalid expire time in 'expire' command
        > PEXPIREAT a 9223372036854775807 XX GT
        1
        > PEXPIRETIME a
        70368744177663
        > PERSIST a
        1
        > TTL a
        -1
        > EXPIRE a 0
        1
        > TTL a
        -2",
    )
    .await;
}

#[tokio::test]
async fn a_large_collection_is_renamed_copied_and_listed_as_one_key() {
    let large = "x".repeat(3_000);
    golden(&format!(
        "> RPUSH a {large} last
        2
        > EXPIRE a 9
        1
        > RENAME a ''
        OK
        > COPY '' b
        1
        > RENAMENX b ''
        0
        > RPOP ''
        last
        > LRANGE b 1 -1
        [last]
        > TTL b
        9
        > KEYS *
        ['', b]
        > SCAN 0 MATCH b* TYPE LIST
        [0, [b]]
        > EXISTS a b b
        2
        > DEL a b b
        1
        > DBSIZE
        1"
    ))
    .await;
}

#[tokio::test]
async fn a_cursor_repeats_its_page_and_serves_no_other_scan() {
    let db = &mut empty_db();
    for number in 100..230 {
        run(db, &format!("SADD 100 {number}")).await;
        run(db, &format!("SETNX {number} v")).await;
    }
    for (scan, other) in [("SCAN", "SSCAN 100"), ("SSCAN 100", "SCAN")] {
        let first = run(db, &format!("{scan} 0")).await;
        let (cursor, page) = first[1..].split_once(", ").unwrap();
        assert!(page.starts_with("[100, ") && page.ends_with(", 227]]"), "{first}");
        for _ in 0..2 {
            assert_eq!(run(db, &format!("{scan} {cursor}")).await, "[0, [228, 229]]");
        }
        assert!(run(db, &format!("{other} {cursor}")).await.starts_with("ERR invalid cursor"));
    }
}
