use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::fuzzing::{self, encode, parse};
use crate::{Encoder, Limit, Protocol, Reply, encode_command, format_double};

const LIMIT: Limit = Limit::Bytes(1 << 20);

#[test]
fn inline_commands_have_quotes_and_empty_commands_are_skipped() {
    let input = b"\r\n*-10\r\n*0\r\n  set a\"b \\x41\\xz\\n\" 'c\\'\\n' \"\"\nSET k HTTP/1.1\r\nincomplete";
    assert_eq!(parse(input, 1, LIMIT).unwrap(), [vec!["set", "ab Axz\n", "c'\\n", ""], vec!["SET", "k", "HTTP/1.1"]]);
}

#[test]
fn bad_input_is_refused_before_its_declared_bytes_arrive() {
    let endless = "a".repeat(64 << 10);
    let two_halves = format!("*2\r\n$600000\r\n{}\r\n$600000\r\n", "a".repeat(600_000));
    for (input, limit, cause) in [
        ("*3000000000\r\n", LIMIT, "invalid multibulk length"),
        ("*11111111111111111111111111111111", LIMIT, "invalid multibulk length"),
        ("*1\r\nf", LIMIT, "expected '$', got 'f'"),
        ("*1\r\n$-1\r\n", LIMIT, "invalid bulk length"),
        ("*1\r\n$9223372036854775807\r\n", LIMIT, "invalid bulk length"),
        (&two_halves, LIMIT, "a command may take 1048576 bytes"),
        ("*1\r\n$1\r\nabc", LIMIT, "invalid CRLF"),
        (&endless, LIMIT, "too big inline request"),
        ("get \"a\n", LIMIT, "unbalanced quotes"),
        ("get 'a'b\n", LIMIT, "unbalanced quotes"),
        ("*11\r\n", Limit::Unauthenticated, "unauthenticated multibulk length"),
        ("*1\r\n$16385\r\n", Limit::Unauthenticated, "unauthenticated bulk length"),
        ("DEL /a HTTP/1.1\r\n", LIMIT, "not HTTP"),
        ("PRI * HTTP/2.0\r\n", LIMIT, "not HTTP"),
        ("host:a\r\n", LIMIT, "not HTTP"),
    ] {
        let error = parse(input.as_bytes(), 1000, limit).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn resp2_degrades_the_types_that_it_lacks() {
    for (reply, resp2, resp3) in [
        (Reply::Error("ERR a\r\n+b".into()), "-ERR a  +b|", "-ERR a  +b|"),
        (Reply::Many(vec![Reply::Null, Reply::NullArray]), "$-1|*-1|", "_|_|"),
        (Reply::Map(vec![(Reply::Double(1.5), Reply::Boolean(true))]), "*2|$3|1.5|:1|", "%1|,1.5|#t|"),
        (Reply::Push(vec![Reply::Set(vec![]), Reply::bulk("")]), "*2|*0|$0||", ">2|~0|$0||"),
        (Reply::Verbatim("a".into()), "$1|a|", "=5|txt:a|"),
        (Reply::BigNumber("12".into()), "$2|12|", "(12|"),
    ] {
        for (protocol, expected) in [(Protocol::Resp2, resp2), (Protocol::Resp3, resp3)] {
            let encoded = encode(reply.clone(), protocol, 2);
            assert_eq!(String::from_utf8_lossy(&encoded).replace("\r\n", "|"), expected);
            assert!(fuzzing::reply(&encoded));
        }
    }
}

#[test]
fn a_reply_of_many_gigabytes_is_encoded_in_pieces() {
    let mut encoder = Encoder::default();
    let mut out = Vec::new();
    encoder.push(Reply::array(vec![Bytes::from(vec![0; 1 << 20]); 10_000]), Protocol::Resp2);
    encoder.fill(&mut out, 100);
    assert_eq!((out.len(), encoder.is_empty()), (100, false));
}

#[test]
fn doubles_have_seventeen_digits() {
    let texts = "0 -0 3 -1.5 0.10000000000000001 0.0001 1.0000000000000001e-05 10000000000000000 1e+17 inf -inf nan";
    for text in texts.split(' ') {
        assert_eq!(format_double(text.parse().unwrap()), text);
    }
}

proptest! {
    #[test]
    fn commands_round_trip_however_they_are_split(commands in vec(vec(any::<Vec<u8>>(), 1..5), 1..5), piece in 1..200_usize) {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| encode_command(command, &mut bytes));
        prop_assert_eq!(parse(&bytes, piece, LIMIT).unwrap(), commands);
    }

    #[test]
    fn doubles_round_trip(value: f64) {
        prop_assert_eq!(format_double(value).parse(), Ok(value));
    }
}
