use crate::testing::golden;

#[tokio::test]
async fn set_obeys_its_conditions_and_returns_the_old_value() {
    let script = "
        > SET k 1 XX
        nil
        > SET k 2 NX NX GET
        nil
        > SET k 3 NX GET
        2
        > SET k 4 NX XX
        ERR syntax error
        > MSETNX new 5 k 5
        0
        > RPUSH list a
        1
        > SET list 6 GET
        WRONGTYPE *
        > MGET k new list
        [2, nil, nil]
        > MSET k 7 list
        ERR wrong number of arguments for 'mset' command
        > SET list 8
        OK
        > GETDEL list
        8
        > SETNX list 9
        1";
    golden(script).await;
}

#[tokio::test]
async fn an_update_keeps_the_expiry_and_an_overwrite_removes_it() {
    let script = "
        > SETEX k 5 1
        OK
        > SET k 2 KEEPTTL
        OK
        > APPEND k 0
        2
        > INCR k
        21
        > GETEX k
        21
        > PTTL k
        5000
        > GETSET k 3
        21
        > PTTL k
        -1
        > SET k 4 EX 1 PX 1
        ERR syntax error
        > SET k 4 PX 9223372036854775807
        ERR invalid expire time in 'set' command
        > GETEX k EX 0
        ERR invalid expire time in 'getex' command
        > GETEX k PXAT 1
        3
        > GET k
        nil";
    golden(script).await;
}

#[tokio::test]
async fn extreme_offsets_are_clamped_or_refused() {
    let script = "
        > SETRANGE k 9223372036854775807 ''
        0
        > SETRANGE k 9223372036854775807 a
        ERR string exceeds maximum allowed size (proto-max-bulk-len)
        > SETRANGE k 500000000 a
        ERR string exceeds maximum allowed size (limits.value_bytes *
        > SETRANGE k 1 bcd
        4
        > SETRANGE k 0 a
        4
        > GETRANGE k -9223372036854775808 9223372036854775807
        abcd
        > GETRANGE k 0 -9
        a
        > GETRANGE k -8 -9
        ''
        > GETRANGE k 9 2
        ''";
    golden(script).await;
}

#[tokio::test]
async fn sums_neither_overflow_nor_show_rounding_errors() {
    let script = "
        > DECRBY n -9223372036854775808
        ERR decrement would overflow
        > INCRBY n -9223372036854775808
        -9223372036854775808
        > DECR n
        ERR increment or decrement would overflow
        > INCRBYFLOAT f -1e-30
        0
        > INCRBYFLOAT f 0.1
        0.1
        > INCRBYFLOAT f 0.2
        0.3
        > INCR f
        ERR value is not an integer or out of range
        > INCRBYFLOAT f inf
        ERR increment would produce NaN or Infinity
        > INCRBYFLOAT f 1e21
        1000000000000000000000";
    golden(script).await;
}
