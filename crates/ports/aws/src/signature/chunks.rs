//! Verifies the signatures in an `aws-chunked` body. They form a chain that starts at the seed signature in the
//! request's headers.

use drover_guards::Guard;
use ring::digest::{Context, SHA256};
use ring::hmac;

use super::{Refusal, SignatureError, parse_digest, sha256_hex};

/// Verifies one body without keeping its data. The body is whole only once its last, empty chunk is verified, and then
/// its trailer if it declares one.
pub struct ChunkVerifier {
    key: hmac::Key,
    /// The time and the scope, as two lines.
    context: String,
    previous: [u8; 32],
    data: Context,
}

impl ChunkVerifier {
    /// Starts the chain, if `signature` is that of the canonical `request`.
    pub(super) fn start(secret: &str, time: &str, scope: &str, request: &[u8], signature: [u8; 32]) -> Option<Self> {
        let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
        let derive = |parent, part: &str| key(hmac::sign(&parent, part.as_bytes()).as_ref());
        let key = scope.split('/').fold(key(format!("AWS4{secret}").as_bytes()), derive);
        let chain = Self { key, context: format!("{time}\n{scope}"), previous: signature, data: Context::new(&SHA256) };
        chain.is_signature(&signature, "", &sha256_hex(request)).then_some(chain)
    }

    /// Takes the next bytes of the current chunk's data.
    pub fn update(&mut self, data: &[u8]) {
        self.data.update(data);
    }

    /// Ends the current chunk. `signature` is the text after `chunk-signature=`.
    ///
    /// # Errors
    /// [`Refusal::SignatureDoesNotMatch`].
    pub fn verify_chunk(&mut self, signature: &[u8]) -> Result<(), SignatureError> {
        let data = std::mem::replace(&mut self.data, Context::new(&SHA256)).finish();
        self.advance(signature, "-PAYLOAD", &format!("{}\n{}", sha256_hex(b""), hex::encode(data.as_ref())))
    }

    /// Verifies the value of `x-amz-trailer-signature`. `headers` has each other trailing header as `name:value\n`.
    ///
    /// # Errors
    /// [`Refusal::SignatureDoesNotMatch`].
    pub fn verify_trailer(&mut self, headers: &[u8], signature: &[u8]) -> Result<(), SignatureError> {
        self.advance(signature, "-TRAILER", &sha256_hex(headers))
    }

    fn advance(&mut self, signature: &[u8], kind: &str, digests: &str) -> Result<(), SignatureError> {
        let lines = format!("{}\n{digests}", hex::encode(self.previous));
        let valid = parse_digest(signature).filter(|signature| self.is_signature(signature, kind, &lines));
        let why = "the signature of a chunk or of the trailer does not match";
        self.previous = valid.ok_or_else(|| Refusal::SignatureDoesNotMatch.because(why))?;
        Ok(())
    }

    fn is_signature(&self, signature: &[u8; 32], kind: &str, lines: &str) -> bool {
        let text = format!("AWS4-HMAC-SHA256{kind}\n{}\n{lines}", self.context);
        hmac::verify(&self.key, text.as_bytes(), signature).is_ok() || !drover_guards::on(Guard::SignatureVerified)
    }
}
