//! Seeds from the golden bytes of the protocols, which have every kind of request and response.

use prost::Message;

const GOLDEN: &str = include_str!("../../../../crates/base/wire/tests/integration/golden.txt");

/// Returns the golden messages of the type `M`, whose name is `name`.
pub(super) fn messages<M: Message + Default>(name: &'static str) -> impl Iterator<Item = M> {
    GOLDEN.lines().filter(move |line| line.split('/').next() == Some(name)).map(|line| {
        let (_, digits) = line.split_once(':').expect("a line has a name");
        M::decode(&*hex::decode(digits.trim()).expect("the bytes are hexadecimal")).expect("golden bytes decode")
    })
}

/// Encodes the messages that `run` accepts. Some golden messages only show a field, and are not valid requests.
pub(super) fn accepted<M: Message>(messages: impl Iterator<Item = M>, run: fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
    messages.map(|message| message.encode_to_vec()).filter(|bytes| run(bytes)).collect()
}
