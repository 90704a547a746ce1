//! Decodes `aws-chunked` bodies. It keeps no data, so a chunk may have any size.
//!
//! ```text
//! SIZE[;chunk-signature=HEX] CRLF DATA CRLF ... 0[;chunk-signature=HEX] CRLF [NAME:VALUE CRLF ...] CRLF
//! ```
//!
//! Data comes out before its signature is verified. It must have no effect until [`Decoder::finish`] succeeds.

use bytes::{Buf, Bytes};
use drover_aws::signature::ChunkVerifier;

use crate::error::{Error, Result};

/// Limits the line before a chunk, and the whole trailer.
const MAX_TEXT_BYTES: usize = 512;

enum State {
    Size,
    Data { left: u64 },
    DataEnd,
    Trailer,
}

pub(crate) struct Decoder {
    state: State,
    text: Vec<u8>,
    signature: String,
    /// The part of the declared size that the chunks so far have not covered.
    unclaimed: u64,
    verifier: Option<ChunkVerifier>,
}

impl Decoder {
    pub fn new(size: u64, verifier: Option<ChunkVerifier>) -> Self {
        Self { state: State::Size, text: Vec::new(), signature: String::new(), unclaimed: size, verifier }
    }

    /// Takes the next data out of `input`. Returns `None` once that is empty.
    pub fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>> {
        while !input.is_empty() {
            if let State::Data { left } = self.state {
                let data = input.split_to(left.min(input.len() as u64) as usize);
                let left = left - data.len() as u64;
                self.state = if left == 0 { State::DataEnd } else { State::Data { left } };
                if let Some(verifier) = &mut self.verifier {
                    verifier.update(&data);
                }
                return Ok(Some(data));
            }
            self.text.push(input.get_u8());
            self.state = match self.state {
                _ if self.text.len() > MAX_TEXT_BYTES => return Err(malformed("a line is too long")),
                State::Size if self.text.ends_with(b"\r\n") => self.start_chunk()?,
                State::DataEnd if self.text == b"\r\n" => self.end_chunk(State::Size)?,
                State::DataEnd if self.text != b"\r" => return Err(malformed("a chunk is longer than it declares")),
                _ => continue,
            };
            self.text.clear();
        }
        Ok(None)
    }

    fn start_chunk(&mut self) -> Result<State> {
        let line = str::from_utf8(&self.text).unwrap_or_default().trim_end();
        let (size, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
        let size = u64::from_str_radix(size, 16).map_err(|_| malformed("a chunk has no valid size"))?;
        let unclaimed = self.unclaimed.checked_sub(size).filter(|unclaimed| size > 0 || *unclaimed == 0);
        self.unclaimed =
            unclaimed.ok_or_else(|| malformed("the chunks do not add up to x-amz-decoded-content-length"))?;
        signature.clone_into(&mut self.signature);
        if size == 0 { self.end_chunk(State::Trailer) } else { Ok(State::Data { left: size }) }
    }

    fn end_chunk(&mut self, next: State) -> Result<State> {
        if let Some(verifier) = &mut self.verifier {
            verifier.verify_chunk(self.signature.as_bytes())?;
        }
        Ok(next)
    }

    /// Checks that the body is complete, and returns the value of the trailing header `declared`.
    pub fn finish(&mut self, declared: Option<&str>) -> Result<Option<&str>> {
        if !matches!(self.state, State::Trailer) {
            return Err(malformed("the last chunk is missing"));
        }
        let invalid = || Error::bad("MalformedTrailerError", "the trailer must have just the header in x-amz-trailer");
        let mut found = None;
        let mut signature = "";
        // Clients differ in their line ends and empty lines.
        for line in str::from_utf8(&self.text).map_err(|_| invalid())?.lines().filter(|line| !line.is_empty()) {
            match line.split_once(':').ok_or_else(invalid)? {
                ("x-amz-trailer-signature", value) => signature = value.trim(),
                (name, value) if found.is_none() && declared.is_some_and(|one| one.eq_ignore_ascii_case(name)) => {
                    found = Some(value.trim());
                }
                _ => return Err(invalid()),
            }
        }
        let Some(name) = declared else { return Ok(None) };
        let value = found.ok_or_else(invalid)?;
        if let Some(verifier) = &mut self.verifier {
            verifier.verify_trailer(format!("{name}:{value}\n").as_bytes(), signature.as_bytes())?;
        }
        Ok(Some(value))
    }
}

fn malformed(why: &str) -> Error {
    Error::incomplete(format_args!("the aws-chunked body is invalid: {why}"))
}
