//! Receipt handles: the sequence number, the generation, the delivery's token and a CRC-32, in URL-safe Base64.
//!
//! The checksum also covers the queue's name. A handle of another queue is thus an error, while one from before a purge
//! merely names a message that is gone.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::sqs::name::Name;
use crate::sqs::rows::{Generation, Sequence, Token};

const HANDLE_BYTES: usize = 38;

/// A decoded receipt handle, which names one delivery of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Receipt {
    pub generation: Generation,
    pub sequence: Sequence,
    pub token: Token,
}

impl Receipt {
    pub fn handle(&self, queue: &Name) -> String {
        // The sequence number comes first, so that no handle starts with a hyphen and looks like a flag.
        let mut bytes = [self.sequence.0.to_be_bytes(), self.generation.0, self.token.0].concat();
        bytes.extend(crc32fast::hash(&[queue.as_str().as_bytes(), &bytes].concat()).to_be_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub fn parse(handle: &str, queue: &Name) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(handle.get(..HANDLE_BYTES)?).ok()?;
        let &[sequence, generation, token] = bytes.as_chunks().0 else { return None };
        let sequence = Sequence(u64::from_be_bytes(sequence));
        Some(Self { generation: Generation(generation), sequence, token: Token(token) })
            .filter(|receipt| receipt.handle(queue) == handle)
    }
}
