//! The expected replies are those of Redis 7.0.15.

use crate::testing::golden;

#[tokio::test]
async fn ids_only_rise_even_in_an_empty_stream() {
    let script = "
        > XADD s 0-0 f v
        ERR The ID specified in XADD must be greater than 0-0
        > XADD s NOMKSTREAM 1 f v
        nil
        > XADD s 1 f v g
        ERR wrong number of arguments for 'xadd' command
        > XADD s - f v
        ERR Invalid stream ID specified as stream command argument
        > XADD s 1-2-* f v
        ERR Invalid stream ID specified as stream command argument
        > EXISTS s
        0
        > XADD s 0-* f v
        0-1
        > XADD s MAXLEN 0 5-5 f v
        5-5
        > TYPE s
        stream
        > XADD s 5-5 f v
        ERR The ID specified in XADD is equal or smaller than the target stream top item
        > XADD s 5-* f v
        5-6
        > XADD s 9000000000000-18446744073709551615 f v
        9000000000000-18446744073709551615
        > XADD s 9000000000000-* f v
        ERR *
        > XADD s * f v
        9000000000001-0
        > XADD s 18446744073709551615-18446744073709551615 f v
        18446744073709551615-18446744073709551615
        > XADD s * f v
        ERR The stream has exhausted the last possible ID, unable to add more items
        > XREAD STREAMS s 18446744073709551615-18446744073709551615
        nil";
    golden(script).await;
}

#[tokio::test]
async fn ranges_complete_partial_ids_and_exclude_bounds() {
    let script = "
        > XADD s 1-1 a 1 a ''
        1-1
        > XADD s 1-2 b 2
        1-2
        > XADD s 2 c 3
        2-0
        > XRANGE s 1 1
        [[1-1, [a, 1, a, '']], [1-2, [b, 2]]]
        > XREVRANGE s + (1-1
        [[2-0, [c, 3]], [1-2, [b, 2]]]
        > XRANGE s (1 (2 COUNT 1
        [[1-1, [a, 1, a, '']]]
        > XRANGE s + -
        []
        > XRANGE s - + COUNT -1
        nil
        > XRANGE none - + COUNT 0
        []
        > XRANGE s - + COUNT
        ERR syntax error
        > XRANGE s - (0-0
        ERR invalid end ID for the interval
        > XRANGE s (18446744073709551615-18446744073709551615 +
        ERR invalid start ID for the interval
        > XRANGE s (- +
        ERR Invalid stream ID specified as stream command argument";
    golden(script).await;
}

#[tokio::test]
async fn xread_returns_only_the_streams_with_later_entries() {
    let script = "
        > XADD s 1 a 1
        1-0
        > XADD s 2 b 2
        2-0
        > XREAD COUNT 1 STREAMS none s s 0 0 1
        [[s, [[1-0, [a, 1]]]], [s, [[2-0, [b, 2]]]]]
        > XREAD STREAMS s $
        nil
        > XREAD STREAMS s t 0
        ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.
        > XREAD STREAMS s >
        ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.
        > XREAD BLOCK -1 STREAMS s 0
        ERR timeout is negative
        > XREAD BLOCK 0.5 STREAMS s 0
        ERR timeout is not an integer or out of range
        > XREAD NOACK STREAMS s 0
        ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.
        > SET text v
        OK
        > XREAD STREAMS s text 0 0
        WRONGTYPE Operation against a key holding the wrong kind of value";
    golden(script).await;
}

#[tokio::test]
async fn trims_and_deletions_count_what_they_remove() {
    let script = "
        > XADD s 1 f v
        1-0
        > XADD s 2 f v
        2-0
        > XADD s 3 f v
        3-0
        > XADD s MAXLEN = 3 4 f v
        4-0
        > XTRIM s MAXLEN ~ 1
        0
        > XTRIM s MINID 3
        1
        > XDEL s 3 bad
        ERR Invalid stream ID specified as stream command argument
        > XDEL s 3 3 9
        1
        > XRANGE s - +
        [[4-0, [f, v]]]
        > XTRIM s MINID ~ 5
        1
        > XTRIM none MAXLEN 0
        0
        > XDEL none bad
        0
        > EXISTS s none
        1
        > XTRIM s MAXLEN -1
        ERR The MAXLEN argument must be >= 0.
        > XTRIM s MAXLEN 1 MINID 1
        ERR syntax error, MAXLEN and MINID options at the same time are not compatible
        > XTRIM s MAXLEN 1 LIMIT 1
        ERR syntax error, LIMIT cannot be used without the special ~ option
        > XTRIM s LIMIT 1
        ERR syntax error, LIMIT cannot be used without specifying a trimming strategy
        > XTRIM s LIMIT 0
        ERR syntax error, XTRIM must be called with a trimming strategy
        > XTRIM none MAXLEN ~
        ERR value is not an integer or out of range";
    golden(script).await;
}

#[tokio::test]
async fn xsetid_restores_the_counters_of_a_stream() {
    let script = "
        > XSETID s 1
        ERR no such key
        > XADD s 5 f v
        5-0
        > XSETID s 4
        ERR The ID specified in XSETID is smaller than the target stream top item
        > XSETID s 9 ENTRIESADDED 0
        ERR The entries_added specified in XSETID is smaller than the target stream length
        > XSETID s 9 MAXDELETEDID 10
        ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id
        > XSETID s 9 ENTRIESADDED 7 MAXDELETEDID 8
        OK
        > XADD s 9-* g w
        9-1
        > XINFO STREAM s
        [length, 2, radix-tree-keys, 1, radix-tree-nodes, 2, last-generated-id, 9-1, max-deleted-entry-id, 8-0, \
            entries-added, 8, recorded-first-entry-id, 5-0, groups, 0, first-entry, [5-0, [f, v]], last-entry, [9-1, \
            [g, w]]]
        > XDEL s 9-1
        1
        > XSETID s 6
        OK
        > XINFO STREAM s FULL
        [length, 1, radix-tree-keys, 1, radix-tree-nodes, 2, last-generated-id, 6-0, max-deleted-entry-id, 9-1, \
            entries-added, 8, recorded-first-entry-id, 5-0, entries, [[5-0, [f, v]]], groups, []]
        > XINFO STREAM s x
        ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.
        > XINFO GROUPS s
        []
        > XINFO STREAM none
        ERR no such key";
    golden(script).await;
}

#[tokio::test]
async fn a_stream_in_rows_is_trimmed_in_blocks() {
    let added: String = (1..=450).map(|id| format!("> XADD s MAXLEN ~ 260 {id} f v\n{id}-0\n")).collect();
    let script = "
        > XLEN s
        350
        > XTRIM s MINID ~ 440 LIMIT 250
        200
        > XREAD COUNT 1 STREAMS s 0
        [[s, [[301-0, [f, v]]]]]
        > XDEL s 450 1
        1
        > XTRIM s MAXLEN 1
        148
        > XREVRANGE s + -
        [[449-0, [f, v]]]";
    golden(&(added + script)).await;
}
