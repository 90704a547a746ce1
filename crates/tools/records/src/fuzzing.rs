//! The entry point of the fuzz target.

use std::io::Cursor;

use crate::{Format, Item, Layout, Reader};

/// Reads a file whose first byte selects the layout. Returns whether all rows are valid.
pub fn data_file(bytes: &[u8]) -> bool {
    let Some((&flags, text)) = bytes.split_first() else { return false };
    let [header, raw, hex, spreadsheet, etcd, small] = [4, 8, 16, 32, 64, 128].map(|bit| flags & bit != 0);
    let format = [Format::Tsv, Format::Csv, Format::Json, Format::Json][usize::from(flags & 3)];
    let entries = flags & 3 == 3;
    let max_row_bytes = if small { 16 } else { 1 << 20 };
    // Tables have no use for the flag of etcd.
    let comments = etcd.then_some(true);
    let layout =
        Layout { header, comments, raw, hex, spreadsheet, etcd, entries, max_row_bytes, ..Layout::new(format) };
    let items = Reader::new(Cursor::new(text.to_vec()), &layout).map_or_else(|error| vec![Err(error)], Vec::from_iter);
    let mut valid = true;
    let mut line = 1;
    for item in items {
        valid &= matches!(item, Ok(Item::Row(_) | Item::Warning(_)));
        let message = match item {
            Ok(Item::Row(row)) => {
                assert!(!row.key.is_empty() && row.line >= line, "{row:?}");
                line = row.line;
                continue;
            }
            Ok(Item::Malformed(problem) | Item::Warning(problem)) => problem.why,
            Err(error) => error.to_string(),
        };
        assert!(!message.is_empty() && !message.contains(char::is_control), "{message:?}");
    }
    valid
}

/// Seeds for [`data_file`].
pub fn data_files() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 14] = [
        b"\x00a\\x00\t1\r\nb\t2",
        b"\x00\xff\xfea\0\t\0b\0",
        b"\x05sep=;\nT\nValue;Key\n\"1\n\"\"\";a\n",
        b"\x02[{\"key\":1,\"value\":[]}]\n{\"key_hex\":\"00\",\"value\":\"\"}",
        b"\x02{\"key\":\"a\",\"value\":\"b\",\"expire_at\":\"1795178560529.0\"}",
        b"\x42{\"kvs\":[{\"key\":\"YQ==\"}],\"more\":true}",
        b"\x02[{\"key\":\"a\",\"flags\":0,\"value\":\"Yg==\"},{\"key\":\"c\",\"flags\":1,\"value\":\"/w==\"}]",
        b"\x02{\"Key\":\"a\",\"Flags\":0,\"Value\":null,\"ModifyIndex\":1}",
        b"\x02{\"id\":\"\\u0041\",\n\"name\":1.0}",
        b"\x82{\"a\":1,\"b\":2,\"c\":3,\"d\":null}",
        b"\x03{\"key\":[1]}{\"b\":{}}",
        b"\x05# a, b\n#\nkey|value|ttl\na|\"1\n2\"|0\n",
        b"\x41# a,\"b\nc,1\n#d,2",
        b"\x01Ort,Zahl\na,1\nb,2\n",
    ];
    seeds.map(<[u8]>::to_vec).into()
}
