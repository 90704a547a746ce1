use std::io::{Cursor, Read, repeat};

use drover_types::escape;

use super::*;

fn tsv() -> Layout {
    Layout::new(Format::Tsv)
}

fn csv() -> Layout {
    Layout::new(Format::Csv)
}

fn json() -> Layout {
    Layout::new(Format::Json)
}

fn headed() -> Layout {
    Layout { header: true, ..csv() }
}

/// A pipe that delivers one byte at a time.
struct Trickle(Cursor<Vec<u8>>);

impl Read for Trickle {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.by_ref().take(1).read(buffer)
    }
}

fn read(source: impl Read + Send + 'static, layout: &Layout) -> Vec<String> {
    let items = Reader::new(source, layout).map_or_else(|error| vec![Err(error)], Vec::from_iter);
    let shown = items.into_iter().map(|item| match item {
        Ok(Item::Row(row)) => {
            let expiry = row.expire_at.map(|at| format!(" until {at}")).unwrap_or_default();
            format!("{} {}={}{expiry}", row.line, escape(&row.key), escape(&row.value))
        }
        Ok(Item::Malformed(problem)) => format!("skip {problem}"),
        Ok(Item::Warning(problem)) => format!("warn {problem}"),
        Err(error) => format!("stop {error}"),
    });
    shown.collect()
}

/// `expected` lists the items, separated by ` | `. `START*PART` matches a message by its start and a part.
#[track_caller]
fn check(text: impl AsRef<[u8]>, layout: &Layout, expected: &str) {
    let source = Cursor::new(text.as_ref().to_vec());
    let got = read(source.clone(), layout);
    let expected: Vec<&str> = expected.split_terminator(" | ").collect();
    let matches = |(got, expected): (&String, &&str)| match expected.split_once('*') {
        Some((start, part)) => got.starts_with(start) && got.contains(part),
        None => got == expected,
    };
    assert!(got.len() == expected.len() && got.iter().zip(&expected).all(matches), "{got:#?} is not {expected:#?}");
    assert_eq!(read(Trickle(source), layout), got);
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn every_format_reads_the_same_in_every_encoding_and_line_break() {
    let files = [
        (tsv(), "a\té\n \nbad\nb\t2\n\t\n"),
        (csv(), "a,\"é\"\n\nbad\nb,2\n,,\n"),
        (csv(), "a;é\n;\nbad\nb;2"),
        (csv(), "a\té\n\nbad\nb\t2"),
        (json(), "{\"key\":\"a\",\"value\":\"é\"}\n \n{bad\n{\"Value\":2,\"KEY\":\"b\"}\n"),
        (json(), "[{\"key\":\"a\",\"value\":\"é\"},\n\n7,\n{\"key\":\"b\",\n\"value\":2}]\n"),
        (json(), "{\"a\":\"é\",\n\n\"\":7,\n\"b\":\n2}\n"),
    ];
    let expected = r"1 a=\xc3\xa9 | skip line 3* | 4 b=2";
    for (layout, text) in files {
        for text in ["\n", "\r\n", "\r"].map(|end| text.replace('\n', end)) {
            let marked = format!("\u{feff}{text}");
            let named = |name: &str| Layout { encoding: Encoding::for_label(name.as_bytes()), ..layout.clone() };
            check(&text, &layout, expected);
            check(&marked, &layout, expected);
            check(encoding_rs::WINDOWS_1252.encode(&text).0, &named("latin1"), expected);
            for (name, bytes) in [("utf-16le", u16::to_le_bytes as fn(u16) -> [u8; 2]), ("utf-16be", u16::to_be_bytes)]
            {
                check(utf16(&marked, bytes), &layout, expected);
                check(utf16(&text, bytes), &layout, &format!("stop line 1*--encoding {name}"));
                check(utf16(&text, bytes), &named(name), expected);
            }
        }
    }
}

#[test]
fn bytes_that_are_not_text_are_never_replaced() {
    check(b"a\t\xe9\n", &tsv(), "skip line 1*--encoding");
    check(b"a,\xe9\n", &csv(), r"warn line 1*--encoding | 1 a=\xe9");
    check(b"{\"key\":\"\xe9\"}", &json(), "skip line 1*--encoding");
    check(b"\xff\xfea\0,\0b\0\n\0c\0,\0\0\xd8", &csv(), "1 a=b | stop line 2*UTF-16LE");
    check(utf16("鍵\t値\n", u16::to_le_bytes), &tsv(), "stop line 1*utf-16le");
    check(b"\xff\xfe\0\0a\0\0\0", &csv(), "stop line 1*UTF-32");
    check(b"PK\x03\x04,a", &csv(), "stop line 1*workbook");
    let binary = Layout { raw: true, encoding: Some(encoding_rs::UTF_8), ..tsv() };
    check(b"\xff\xfe\t1\n\xef\xbb\xbf\t2", &binary, r"1 \xff\xfe=1 | 2 \xef\xbb\xbf=2");
    check("\u{feff}a\t1\n\u{feff}b\t2\n", &tsv(), "1 a=1 | 2 b=2");
}

#[test]
fn tsv_has_escapes_and_no_quotes() {
    check("b\\x00\t2\\t3\n\tv\nd\t", &tsv(), r"warn line 1*--raw | 1 b\x00=2\x093 | skip line 2*empty | 3 d=");
    check("a\tD:\\Data\nb\tC:\\temp\n", &tsv(), "skip line 1*--raw | skip line 2*--raw");
    check("b\tC:\\temp\n", &Layout { raw: true, ..tsv() }, r"1 b=C:\\temp");
    check("a\t\"x\"\n", &tsv(), "warn line 1*--format csv | 1 a=\"x\"");
    check("a\tx\ry\nb\t1\rc\t2\n", &tsv(), r"1 a=x\x0dy | skip line 2*line break");
    check("61\tff\n6\tff\n61\t0g\n", &Layout { hex: true, ..tsv() }, r"1 a=\xff | skip line 2* | skip line 3*");
}

#[test]
fn a_bad_quote_never_swallows_rows() {
    check("a,\"1\r\n\"\"2\"\r\nb,5\" disk\r\n", &csv(), r#"1 a=1\x0d\x0a"2 | 3 b=5" disk"#);
    check("a,1\nb,\"x\nc,3\n", &csv(), "1 a=1 | stop line 2*quote");
    check("a,\"x\nb,\"y\"\nc,\"z\n", &csv(), "stop line 1*quote");
    check("a,\"x\" y\nb,2\n", &csv(), "skip line 1*quote | 2 b=2");
}

#[test]
fn the_delimiter_is_declared_detected_or_refused() {
    check("sep=|\r\na|1,5\r\n", &csv(), "2 a=1,5");
    check("sep=\t\r\na\t1\r\n", &tsv(), "2 a=1");
    check("a;1,5\nb;2\n", &csv(), "1 a=1,5 | 2 b=2");
    check("a,x;y\n", &csv(), "warn line 1*--delimiter | 1 a=x;y");
    check("a;1,5\n", &csv(), "stop line 1*--delimiter");
    check("Doe, Jo;1\n", &csv(), "stop line 1*--delimiter");
    check("a;1,5\n", &Layout { delimiter: Some(b';'), ..csv() }, "1 a=1,5");
    check("a:1\n", &csv(), "skip line 1*--delimiter ':'");
}

#[test]
fn a_file_separated_by_bars_gives_its_rows_or_names_the_delimiter() {
    for text in ["a|\"x\ny\"\nb|2\n", "\"a\"|\"x\ny\"\n\"b\"|\"2\"\n"] {
        check(text, &csv(), r"1 a=x\x0ay | 3 b=2");
        check(format!("value|key\n{text}"), &headed(), r"2 x\x0ay=a | 4 2=b");
    }
    check("a|\"x, y\nz, w\"\n", &csv(), r"1 a=x, y\x0az, w");
    check("a|Doe, Jo\nb|2\n", &csv(), "1 a=Doe, Jo | 2 b=2");
    check("apple|19,90\npear|5,00\n", &csv(), "stop line 1*--delimiter");
    check("user|1,ada\nuser|2,bob\n", &csv(), "warn line 1*--delimiter '|' | 1 user|1=ada | 2 user|2=bob");
    check("a;x|y\n", &csv(), "1 a=x|y");
    check("a,x|y\nb|c\n", &csv(), "1 a=x|y | skip line 2*--delimiter '|'");
    let commas = Layout { delimiter: Some(b','), ..csv() };
    check("\"a\"|\"x\"\n", &commas, "skip line 1*--delimiter '|'");
    check("\"x\ny\"|1\n", &commas, "stop line 1*--delimiter '|'");
    check("id|name\n", &Layout { header: true, key: "id".parse().ok(), ..tsv() }, "stop no column*--delimiter '|'");
}

#[test]
fn a_comma_that_may_be_in_every_value_is_refused_unless_the_column_is_named() {
    let prices = "apple,19,90\npear,5,00\n";
    check(prices, &csv(), "stop line 1*--value-column 2");
    check("7,Doe, Jo\n8,Roe, Al\n", &csv(), "stop line 1*--value-column 2");
    check("Doe, Jo,7\nRoe, Al,8\n", &csv(), "stop line 1*--value-column 2");
    check("apple,$1,000,red\n", &csv(), "stop line 1*--value-column 2");
    check(prices, &Layout { value: "2".parse().ok(), ..csv() }, "1 apple=19 | 2 pear=5");
    check(prices, &Layout { key: "3".parse().ok(), ..csv() }, "1 90=19 | 2 00=5");
    check(format!("key,value,stock\n{prices}"), &headed(), "warn line 2*ignored | 2 apple=19 | 3 pear=5");
    check("apple,\"19,90\"\n", &csv(), "1 apple=19,90");
    check("apple;19;90\n", &csv(), "warn line 1*ignored | 1 apple=19");
    check("user1,250,note\n", &csv(), "warn line 1*ignored | 1 user1=250");
    for first in ["pear,5", "pear,5,"] {
        let text = format!("{first}\napple,19,90\n");
        check(&text, &csv(), "1 pear=5 | skip line 2*3 columns, but line 1 has 2");
        check(&text, &headed(), "skip line 2*--value-column 2");
    }
}

#[test]
fn a_comment_never_becomes_a_key() {
    for (layout, delimiter) in [(tsv(), "\t"), (csv(), ","), (csv(), ";")] {
        let skipping = Layout { comments: Some(true), ..layout.clone() };
        for (text, refusal) in [
            ("# Countries\n#code\tname\nAD\t1\n", "skip line 1*--comments | stop line 2*--comments"),
            ("# code\tname\n\nAD\t1\n", "stop line 1*--comments"),
            ("#\tCountries\n\nAD\t1\n", "stop line 1*--comments"),
            ("\n\nAD\t1\n# AE\t2\n", "3 AD=1 | stop line 4*--comments"),
            ("#v2\tstock\n#\nAD\t1\n", "warn line 1*--comments | 1 #v2=stock | stop line 1*--comments"),
        ] {
            let text = text.replace('\t', delimiter);
            check(&text, &layout, refusal);
            check(&text, &skipping, "3 AD=1");
        }
    }
    check("# a\tb,\"c\nAD;1\n", &Layout { comments: Some(true), ..csv() }, "2 AD=1");
    check("a,\"1\n# 2\"\n", &Layout { comments: Some(true), ..csv() }, r"1 a=1\x0a# 2");
}

#[test]
fn a_spreadsheets_title_and_quoted_tab_are_not_stored() {
    let titled = "Stock report,\n,\na,1\n";
    check(titled, &csv(), "1 Stock report= | stop line 1*--skip-lines 1");
    check(titled.replace(',', "\t"), &tsv(), "1 Stock report= | stop line 1*--skip-lines 1");
    check(titled, &Layout { skip_lines: Some(1), ..csv() }, "3 a=1");
    check(titled, &Layout { skip_lines: Some(0), ..csv() }, "1 Stock report= | 3 a=1");
    check("a,\n\nb,1\n", &csv(), "1 a= | 3 b=1");
    check("a\t1\nb\t\"x\ty\"\n", &tsv(), "1 a=1 | skip line 2*--format csv --delimiter tab");
}

#[test]
fn a_key_may_start_with_a_hash() {
    check("#f00\tred\n#\thash\n", &tsv(), "warn line 1*--comments | 1 #f00=red | 2 #=hash");
    check("\"# a\",1\n", &csv(), "1 # a=1");
    check("# a\t1\n#\n", &Layout { comments: Some(false), ..tsv() }, "1 # a=1 | skip line 2*1 column");
}

#[test]
fn a_comment_never_becomes_the_header() {
    let layout = Layout { header: true, ..tsv() };
    check("# Stock\n# by\tme\nkey\tvalue\na\t1\n", &layout, "warn line 1*comments | 4 a=1");
    check("# by\tme\nkey,value\na,1\n", &headed(), "warn line 1*comments | 3 a=1");
    check("# Stock\nsku\tname\na\t1\n#b\t2\n", &layout, "warn line 1*comments | 3 a=1 | stop line 4*--comments");
    check("#\tname\n1\ta\n", &layout, "2 1=a");
    check("# Stock\n".repeat(40) + "sku\tname\n", &layout, "stop line 1*--comments");
    let doubtful = "# Stock\n#by\tme\nsku\tname\na\t1\n";
    check(doubtful, &layout, "stop line 2*--comments to skip the lines that start with #, or --skip-lines 1");
    check(doubtful, &Layout { comments: Some(true), ..layout.clone() }, "4 a=1");
    check(doubtful, &Layout { skip_lines: Some(1), ..layout }, "3 sku=name | 4 a=1");
}

#[test]
fn another_programs_expiry_is_refused_unless_it_is_dropped() {
    let row = |members: &str| format!(r#"{{"key":"a","value":"b",{members}}}"#);
    for name in ["expires_at", "ttl", "TTL", "expiresAt", "ttl_seconds", "pttl", "Expiration"] {
        let line = row(&format!(r#""{name}":60"#));
        let table = format!("key,value,{name}\na,b,60\n");
        for part in [name, "expire_at", "--drop-expiry"] {
            check(&line, &json(), &format!("stop line 1*{part}"));
            check(format!("[{line}]"), &json(), &format!("stop line 1*{part}"));
            check(&table, &headed(), &format!("stop line 2*{part}"));
        }
        check(&line, &Layout { drop_expiry: true, ..json() }, "1 a=b");
        check(&line, &Layout { value: name.parse().ok(), ..json() }, "1 a=60");
        check(&table, &Layout { drop_expiry: true, ..headed() }, "warn line 2*ignored | 2 a=b");
        check(&table, &Layout { value: name.parse().ok(), ..headed() }, "2 a=60");
    }
    for permanent in [r#""ttl":null"#, r#""ttl":-1"#, r#""expires_at":"""#, r#""expired":false"#, r#""bottles":6"#] {
        check(row(permanent), &json(), "1 a=b");
    }
    check("key,value,expire_at\na,b,\nc,d,2027-01-05\n", &headed(), "2 a=b | stop line 3*--drop-expiry");
    check(row(r#""ttl":60,"expire_at":null"#), &json(), "stop line 1*--drop-expiry");
    check(row(r#""ttl":60,"expire_at":"1795178560529.7""#), &json(), "1 a=b until 1795178560529.7");
    check(r#"{"ttl":60,"port":80}"#, &json(), "1 ttl=60 | 1 port=80");
}

#[test]
fn a_stray_delimiter_never_truncates_a_value_silently() {
    check("key,value\na,x,y\nb,2,\n", &headed(), "skip line 2*--value-column 2 | 3 b=2");
    check("a\t1\nb\tx\ty\n", &tsv(), "1 a=1 | warn line 2*width | 2 b=x");
    check("a,1\nb,2,note\n", &csv(), "1 a=1 | warn line 2*width | 2 b=2");
    check("a,1,note\nb,2\n", &csv(), "warn line 1*ignored | 1 a=1 | warn line 2*width | 2 b=2");
    check("a,1\nb,Doe, Jo\nc,1,000\n", &csv(), "1 a=1 | skip line 2*3 columns | skip line 3*3 columns");
    check("1,000,y\nb,2\n", &csv(), "warn line 1*ignored | 1 1=000 | stop line 1*--value-column 2");
    check("a,1\nb,x,y\n", &Layout { value: "2".parse().ok(), ..csv() }, "1 a=1 | 2 b=x");
}

#[test]
fn the_header_is_found_by_its_names_and_below_a_title() {
    check("\n VALUE ,Key\n1,a\n", &headed(), "3 a=1");
    check("id,name\na,1\n", &headed(), "2 a=1");
    check("Stock, March\nkey;value\na;1\n", &headed(), "warn line 2*skipped | 3 a=1");
    check("Stock,\n,\nid,name\na,1\n", &headed(), "warn line 3*skipped | 4 a=1");
    check("Stock\nid,name\na,1\n", &headed(), "stop line 1*--skip-lines 1");
    check("Stock\nid,name\na,1\n", &Layout { skip_lines: Some(1), ..headed() }, "3 a=1");
    check("id,name\na,1\n\nkey,value\n", &headed(), "stop line 1*--skip-lines 0");
    check("value,id\n1,a\n", &headed(), "stop line 1*--key-column");
    check("key,value,value\n", &headed(), "stop line 1*several");
    check("key,value\n", &csv(), "warn line 1*--header | 1 key=value");
    let by_id = Layout { key: "id".parse().ok(), value: "3".parse().ok(), ..headed() };
    check("id,name,value\n", &Layout { value: None, ..by_id.clone() }, "stop line 1*--value-column");
    check("value,id\n1,a\n", &Layout { value: None, ..by_id.clone() }, "2 a=1");
    check("x,ID,y\n0,k,v\n", &by_id, "2 k=v");
    check("\x1b,b\n", &by_id, r"stop no column*\u{1b}, b");
    check("a,b\n", &Layout { header: false, ..by_id }, "stop column*--header");
    check("\"key\"\t\"value\"\n", &Layout { header: true, ..tsv() }, "stop line 1*--format csv");
    check("", &headed(), "");
}

#[test]
fn json_keeps_its_exact_text_in_lines_and_arrays() {
    for (object, expected) in [
        (r#"{"key":12345678901234567890123,"value":1.50}"#, "1 12345678901234567890123=1.50"),
        (r#"{"key":"a","value": {"z": 1e999,"a":["]\""]} }"#, r#"1 a={"z": 1e999,"a":["]\\""]}"#),
        (r#"{"key_hex":"ff","value":null}"#, r"1 \xff=null"),
        (r#"{"Key":1,"key":2,"value":"\u0041"}"#, "1 2=A"),
        (r#"{"key":null,"value":1}"#, "skip line 1*null"),
        (r#"{"key":1,"key":2,"value":1}"#, "skip line 1*more than one"),
        (r#"{"key":1,"key_hex":"00","value":1}"#, "skip line 1*more than one"),
        (r#"{"key":1}"#, "skip line 1*--value-field"),
    ] {
        check(object, &json(), expected);
        check(format!("[{object}]"), &json(), expected);
        check(object.replacen('{', "{\n  ", 1), &json(), expected);
    }
}

#[test]
fn a_truncated_or_broken_array_is_refused() {
    let text = r#"[{"key":1,"value":"x"},{"key":2,"value":3}]"#;
    for cut in 1..text.len() {
        assert!(read(&text.as_bytes()[..cut], &json()).last().unwrap().contains("truncated"), "{cut}");
    }
    check(text.replace("},{", "}\n{"), &json(), "1 1=x | stop line 2*`,`");
    check("[\n{key:1}]", &json(), "stop line 2*invalid JSON");
    check("[]", &json(), "");
    check(format!("// rows\n{text}"), &json(), "skip line 1*object | 2 1=x | 2 2=3");
}

#[test]
fn etcdctl_output_is_decoded() {
    let response = |rest: &str| format!(r#"{{"header":{{"cluster_id":1,"member_id":2}}{rest}}}"#);
    let page = response(r#","kvs":[{"key":"YQ==","value":"/wA="},{"key":"Yg==","lease":7}],"more":true,"count":3"#);
    check(&page, &json(), r"1 a=\xff\x00 | skip line 1*--drop-expiry | warn line 1*--limit");
    check(page, &Layout { drop_expiry: true, ..json() }, r"1 a=\xff\x00 | 1 b= | warn line 1*--limit");
    check(r#"{"kvs":[]}"#, &json(), "skip line 1*--etcd");
    check(response(""), &json(), "");
    check(response(r#","kvs":[{"key":"!","value":""}]"#), &json(), "skip line 1*base64");
    let keys_only = response(r#","kvs":[{"key":"YQ=="}]"#);
    check(&keys_only, &json(), "1 a= | stop line 1*--keys-only");
    check(keys_only.repeat(2), &Layout { etcd: true, ..json() }, "1 a= | 1 a=");
    check(r#"{"header":{},"kvs":[],"key":1,"value":2}"#, &json(), "1 1=2");
}

#[test]
fn endless_rows_are_refused_at_the_limits() {
    for (layout, start, byte, why) in [
        (tsv(), "", b'x', "--max-row-bytes"),
        (csv(), "", b'x', "--max-row-bytes"),
        (csv(), "a,\"", b'\n', "quote"),
        (json(), "{", b'x', "--max-row-bytes"),
        (json(), "[\"", b'x', "--max-row-bytes"),
        (json(), "", b'[', "128 levels"),
    ] {
        let got = read(start.as_bytes().chain(repeat(byte)), &Layout { max_row_bytes: 1_000, ..layout });
        assert!(matches!(&got[..], [only] if only.starts_with("stop line 1") && only.contains(why)), "{got:?}");
    }
    let nested = |depth| format!(r#"{{"key":1,"value":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
    check(nested(128) + "\n" + &nested(127), &json(), "skip line 1*128 levels | 2 1=[*");
    check(format!("\"a\"{}", ",".repeat(70_000)), &csv(), "stop line 1*65536 columns");
}

#[test]
fn the_row_limit_does_not_apply_to_a_whole_array() {
    let text = format!("[{}]", [r#"{"key":1,"value":2}"#; 100].join(","));
    check(text, &Layout { max_row_bytes: 19, ..json() }, &"1 1=2 | ".repeat(100));
}

#[test]
fn doubtful_delimiters_and_quotes_are_reported() {
    for (text, expected) in [
        ("a,x;y\nb,z;w\nbroken;row\n", "warn line 1*commas | 1 a=x;y | 2 b=z;w | skip line 3*"),
        ("a;b,1\nc;d\ne;f,3\n", "warn line 1*commas | 1 a;b=1 | skip line 2* | 3 e;f=3"),
        ("a;1,5\nb;2,5\nc;3\n", "warn line 1*--delimiter | 1 a=1,5 | 2 b=2,5 | 3 c=3"),
        ("1,5;100\n", "warn line 1*commas | 1 1=5;100"),
        ("sep=;;\r\na;1\r\n", "2 a=1"),
        ("sep=,,\na,1\n", "2 a=1"),
        ("\"sep=;\",\"\"\n", "1 sep=;="),
        ("a,\"open\nb,2\nc,5\"\n", "warn line 1*like rows | 1 a=open*"),
        ("b,\"\nc,\"\n", r"warn line 1*like rows | 1 b=\x0ac,"),
        ("\"b\",\"\nc,\"\n", r"1 b=\x0ac,"),
    ] {
        check(text, &csv(), expected);
    }
}

#[test]
fn exported_text_is_not_silently_read_as_a_dump() {
    for cell in [r"CORP\tom", r"\\nas", "\"1\n2\tz\""] {
        let text = format!("\u{feff}a\t{cell}\r\n");
        check(&text, &tsv(), "stop line 1*--raw");
        check(utf16(&text, u16::to_le_bytes), &tsv(), "stop line 1*--format csv");
        check(
            &text,
            &Layout { delimiter: Some(b'\t'), raw: true, ..csv() },
            &format!("1 a={}", escape(cell.trim_matches('"').as_bytes())),
        );
    }
    check("\u{feff}a\t\\\\", &Layout { encoding: Some(encoding_rs::UTF_8), ..tsv() }, r"1 a=\\");
    for (text, expected) in [
        ("a\t\\\\n\nb\t\\n\nc\t\\t", r"1 a=\\n | warn line 2*--raw | 2 b=\x0a | 3 c=\x09"),
        ("a\t1\r\nb\0\t\0x\0\r\0\n\0", "1 a=1 | stop line 2*UTF-16"),
        ("a\t1\nb\0\t\0x\0", "1 a=1 | warn line 2*UTF-16 | 2 b*"),
        ("a\t\\N\n", "skip line 1*CSV"),
    ] {
        check(text, &tsv(), expected);
    }
}

#[test]
fn a_doubtful_header_is_reported() {
    for (text, expected) in [
        ("Prices, March\nsku,name\na,x\n", "warn line 1*title | 2 sku=name | 3 a=x"),
        ("#tool,v2\nsku,name\n", "warn line 1*title | 2 sku=name"),
        ("Prices,March\nsku,price\na,1\n", "warn line 1*title | 2 sku=price | 3 a=1"),
        ("Preise 1,5 kg\nkey;value\na;1,5\n", "stop line 1*--delimiter"),
        ("Report,,\nDate:,today,\n,,\nsku,price,qty\na,1,\n", "warn line 4*skipped | 5 a=1"),
        ("price,sku\n5,a\n", "warn line 1*--key-column | 2 5=a"),
        ("name,\na,1\n", "warn line 1*title | 2 a=1"),
        ("word,meaning\na,1\nkey,value\n", "warn line 3*--skip-lines | 2 a=1 | 3 key=value"),
        ("id,type,value\na,int,\n", "warn line 1*--value-column value | 2 a=int"),
        ("id,type,key\na,int,\n", "warn line 1*--key-column key | 2 a=int"),
        (",name,price\n0,a,\n", "warn line 1*index=False | 2 0=a"),
    ] {
        check(text, &headed(), expected);
    }
    check("Prices,\nkey,value\n", &csv(), "1 Prices= | warn line 2*--header | 2 key=value");
}

#[test]
fn json_of_another_shape_is_reported() {
    for (text, expected) in [
        (r#"{"key":[1],"value":[2]}"#, "warn line 1*orient | 1 [1]=[2]"),
        (r#"{"key":{},"value":{}}"#, "warn line 1*orient | 1 {}={}"),
        (r#"{"rows":[{"key":1,"value":2}]}"#, "skip line 1*jq .FIELD"),
        (r#"{"header":{"cluster_id":1,"member_id":2},"count":9}"#, "stop line 1*--count-only"),
        ("[\n{\"key\":1,\"value\":2}\n]", "2 1=2"),
    ] {
        check(text, &json(), expected);
    }
    for line in ["[INFO] start", "[2026-01-01] start", "[{broken", "[1"] {
        check(format!("{line}\n{{\"key\":1,\"value\":2}}\n"), &json(), "skip line 1* | 2 1=2");
    }
}

#[test]
fn consuls_values_are_all_decoded_or_all_kept() {
    let row = |value: &str| format!(r#"{{"key":"k","flags":0,"value":"{value}"}}"#);
    for (values, expected) in [
        (["", "YQ=="], "1 k= | 2 k=a"),
        (["YQ==", "/w=="], r"1 k=a | warn line 2*--raw | 2 k=\xff"),
        (["YQ==", "plain"], "1 k=a | stop line 2*--raw"),
        (["plain", "YQ=="], "warn line 1*no value | 1 k=plain | 2 k=YQ=="),
        (["", "plain"], "1 k= | warn line 2*no value | 2 k=plain"),
    ] {
        check(format!("[{}]", values.map(row).join(",\n")), &json(), expected);
    }
    check(["1234", "YQ=="].map(row).join("\n"), &json(), "1 k=1234 | warn line 2*kept as base64 | 2 k=YQ==");
    check(format!("[{}]", row("YQ==")), &Layout { raw: true, ..json() }, "1 k=YQ==");
    check(format!("[{}]", row("YQ==")), &Layout { value: "value".parse().ok(), ..json() }, "1 k=YQ==");
    for (text, expected) in [
        (r#"[{"flags":7,"key":"k","value":"YQ==","namespace":"n"}]"#, "warn line 1*flags | 1 k=a"),
        (r#"[{"LockIndex":0,"Key":"k","Flags":0,"Value":null,"CreateIndex":1,"ModifyIndex":1}]"#, "1 k="),
        (r#"[{"key":"k","flags":0,"value":null}]"#, "1 k=null"),
        (r#"[{"key":"k","flags":0,"value":"YQ==","size":1}]"#, "warn line 1*kept as base64 | 1 k=YQ=="),
        (r#"[{"key":"k","flags":0.0,"value":"YQ=="}]"#, "warn line 1*kept as base64 | 1 k=YQ=="),
    ] {
        check(text, &json(), expected);
    }
}

#[test]
fn only_a_lone_flat_object_is_detected_as_rows() {
    for (text, expected) in [
        (r#"{"a:,":"[\u0041","b":1.50,"c":null,"b":"key"}"#, "1 a:,=[A | 1 b=1.50 | 1 c=null | 1 b=key"),
        ("{}", ""),
        (r#"{"id":1,"name":"x"}"#, "warn line 1*--key-field | 1 id=1 | 1 name=x"),
        ("{\"a\":1}\n{\"a\":2}", "skip line 1*--key-field | skip line 2*--key-field"),
        ("{\n\"a\":1}\n{\n\"a\":2}", "skip line 1*--key-field | skip line 3*--key-field"),
        (r#"{"a":1,"Key":2}"#, "skip line 1*--entries"),
        (r#"{"a":1,"b":{}}"#, "skip line 1*--entries"),
        (r#"{"a":1,"b":2"#, "skip line 1*invalid JSON"),
        (r#"{"a":1,}"#, "1 a=1 | stop line 1*double quotes"),
        (r#"{"a":NaN}"#, "stop line 1*invalid JSON"),
    ] {
        check(text, &json(), expected);
    }
    check(r#"{"a":1}"#, &Layout { key: "id".parse().ok(), ..json() }, "skip line 1*no field");
    check(r#"{"key":[1, 2]} {"value":3}"#, &Layout { entries: true, ..json() }, "1 key=[1, 2] | 1 value=3");
}

#[test]
fn a_flat_object_may_exceed_the_row_limit() {
    let members = r#""a":1,"#.repeat(100);
    let rows = "1 a=1 | ".repeat(100);
    for (end, last) in [
        (r#""b":2}"#, "1 b=2"),
        (r#""b":2"#, "stop line 1*truncated"),
        (r#""b":[]}"#, "stop line 1*--entries"),
        (r#""b":2}{}"#, "1 b=2 | stop line 1*--entries"),
    ] {
        check(format!("{{{members}{end}"), &Layout { max_row_bytes: 20, ..json() }, &format!("{rows}{last}"));
    }
    check(format!(r#"{{{members}"key":1,"value":2}}"#), &json(), "warn line 1*--entries | 1 1=2");
}

#[test]
fn an_undeclared_header_is_reported_and_loaded() {
    for (text, expected) in [
        ("id,value\na,b", "warn line 1*--header | 1 id=value | 2 a=b"),
        ("userId,Town", "warn line 1*--header | 1 userId=Town"),
        ("Stock,\nFruit,UNIT PRICE", "1 Stock= | warn line 2*--header | 2 Fruit=UNIT PRICE"),
        ("Ort,Zahl\na,1\nb,2", "1 Ort=Zahl | 2 a=1 | 3 b=2 | warn line 1*--header"),
        ("name,Ada\nage,36\nid,value", "1 name=Ada | 2 age=36 | 3 id=value"),
        ("Madrid,Spain", "1 Madrid=Spain"),
        ("key1,value1", "1 key1=value1"),
    ] {
        check(text, &csv(), expected);
        check(text.replace(',', "\t"), &tsv(), expected);
    }
}

proptest::proptest! {
    #[test]
    fn nearly_valid_files_keep_the_fuzz_targets_invariants(
        flags: u8,
        text in r#"([a-c]|[\\"{}\[\]:,;|# \t\n\r\x1b\x{feff}]|sep=|key,value|\{"kvs":\[|\{"key":"a","value":){0,24}"#,
    ) {
        fuzzing::data_file(&[&[flags], text.as_bytes()].concat());
    }
}

#[test]
fn an_expiry_is_read_only_as_a_dump_writes_it() {
    let row = |member: &str| format!(r#"{{"key":"a","value":"b",{member}}}"#);
    for name in ["expire_at", "Expire_At"] {
        let text = row(&format!(r#""{name}":"1795178560529.7""#));
        check(&text, &json(), "1 a=b until 1795178560529.7");
        check(format!("[{text}]"), &json(), "1 a=b until 1795178560529.7");
        check(text, &Layout { drop_expiry: true, ..json() }, "1 a=b");
    }
    check(row(r#""expire_at":null"#), &json(), "1 a=b");
    check(row(r#""expire_at":"70368744177663.0""#), &json(), "1 a=b until 70368744177663.0");
    for late in ["70368744177664.0", "281474976710655.0"] {
        check(row(&format!(r#""expire_at":"{late}""#)), &json(), "skip line 1*last possible expiry");
    }
    check(row(r#""expire_at":null,"expire_at":"1795178560529.7""#), &json(), "skip line 1*more than one");
    for other in ["1795178560", "1795178560529.0", r#""1795178560.5""#, r#""1795178560529""#, r#""2027-01-05""#, "[]"] {
        let text = row(&format!(r#""expire_at":{other}"#));
        check(&text, &json(), "skip line 1*--drop-expiry");
        check(text, &Layout { drop_expiry: true, ..json() }, "1 a=b");
    }
    let as_value = Layout { value: Some(Column::Named("expire_at".into())), ..json() };
    check(row(r#""expire_at":5"#), &as_value, "1 a=5");
}
