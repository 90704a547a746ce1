//! Entry points and seeds for the fuzz targets.

use bytes::Bytes;

use crate::decoder::Decoder;
use crate::{Encoder, Limit, Parser, Protocol, ProtocolError, Reply, encode_command};

/// Whether the bytes hold commands. Checks that they round-trip, however they are split.
pub fn command(bytes: &[u8]) -> bool {
    let parsed = parse(bytes, usize::MAX, Limit::Bytes(32 << 20));
    assert_eq!(parsed, parse(bytes, 1, Limit::Bytes(32 << 20)));
    let Ok(commands) = parsed else { return false };
    let mut again = Vec::new();
    commands.iter().for_each(|command| encode_command(command, &mut again));
    assert_eq!(parse(&again, 7, Limit::Bytes(usize::MAX)).as_ref(), Ok(&commands));
    !commands.is_empty()
}

pub fn commands() -> Vec<Vec<u8>> {
    ["*3\r\n$3\r\nSET\r\n$0\r\n\r\n$2\r\n\r\n\r\n*0\r\n", "set \"a\\x41\\n\" 'b\\''\r\n\nPING\n"].map(Vec::from).into()
}

/// Whether the bytes start with a reply. Checks that it round-trips.
pub fn reply(mut bytes: &[u8]) -> bool {
    let Ok(Some(reply)) = Decoder::default().decode(&mut bytes) else { return false };
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let encoded = encode(reply.clone(), protocol, 1);
        let again = in_pieces(&encoded, 1, Decoder::decode).expect("an encoded reply decodes");
        assert_eq!(encode(Reply::Many(again), protocol, usize::MAX), encoded);
    }
    true
}

pub fn replies() -> Vec<Vec<u8>> {
    let resp2 = "*6\r\n+OK\r\n-ERR a\r\n:-1\r\n$1\r\na\r\n$-1\r\n*-1\r\n";
    [resp2, ">2\r\n%1\r\n,1.5\r\n#t\r\n~3\r\n_\r\n(1\r\n=5\r\ntxt:a\r\n"].map(Vec::from).into()
}

pub(crate) fn parse(bytes: &[u8], piece: usize, limit: Limit) -> Result<Vec<Vec<Bytes>>, ProtocolError> {
    in_pieces(bytes, piece, |parser: &mut Parser, input| parser.parse(input, limit))
}

fn in_pieces<S: Default, T>(
    bytes: &[u8],
    piece: usize,
    read: impl Fn(&mut S, &mut &[u8]) -> Result<Option<T>, ProtocolError>,
) -> Result<Vec<T>, ProtocolError> {
    let mut state = S::default();
    let mut all = Vec::new();
    let mut start = 0;
    let mut end = 0;
    while end < bytes.len() {
        end = end.saturating_add(piece).min(bytes.len());
        let mut input = &bytes[start..end];
        while let Some(item) = read(&mut state, &mut input)? {
            all.push(item);
        }
        start = end - input.len();
    }
    Ok(all)
}

pub(crate) fn encode(reply: Reply, protocol: Protocol, piece: usize) -> Vec<u8> {
    let mut encoder = Encoder::default();
    let mut out = Vec::new();
    encoder.push(reply, protocol);
    while !encoder.is_empty() {
        let limit = out.len().saturating_add(piece);
        encoder.fill(&mut out, limit);
    }
    out
}
