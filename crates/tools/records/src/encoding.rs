//! Detects a file's encoding and converts it to UTF-8. UTF-8 itself passes unchecked, because cells may be binary.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use crate::item::refused;
use crate::{Error, Format, Layout};

const CHUNK_BYTES: usize = 64 << 10;
/// Detection reads the first line, up to this size.
const HEAD_BYTES: u64 = 1 << 10;

const UTF_32: &str = "the file is UTF-32; convert it with `iconv -f UTF-32 -t UTF-8`";
const SIGNATURES: [(&[u8], &str); 6] = [
    (b"\xff\xfe\0\0", UTF_32),
    (b"\0\0\xfe\xff", UTF_32),
    (b"\x1f\x8b\x08", "the file is compressed; pipe `zcat FILE` into `drover load - --format FORMAT`"),
    (b"\x28\xb5\x2f\xfd", "the file is compressed; pipe `zstdcat FILE` into `drover load - --format FORMAT`"),
    (b"PK\x03\x04", "the file is a workbook or a ZIP archive; save it as CSV, or unpack it"),
    (b"\xd0\xcf\x11\xe0", "the file is a workbook; save it as CSV"),
];

/// A source of UTF-8 without its byte-order mark.
pub struct Decoded {
    source: Box<dyn BufRead + Send>,
    decoder: Option<Decoder>,
    /// Set once the decoder has met bytes that its encoding lacks. All text before them has been returned.
    pub invalid: Option<&'static Encoding>,
    pub is_marked: bool,
    ended: bool,
}

impl Decoded {
    pub fn new(source: Box<dyn Read + Send>, layout: &Layout) -> Result<Self, Error> {
        let mut source = BufReader::with_capacity(CHUNK_BYTES, source);
        let mut head = Vec::new();
        source.by_ref().take(HEAD_BYTES).read_until(b'\n', &mut head)?;
        let (encoding, mark_bytes) = detect(&head, layout).map_err(|why| refused(1, why))?;
        Ok(Self {
            source: Box::new(Cursor::new(head.split_off(mark_bytes)).chain(source)),
            decoder: (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling()),
            invalid: None,
            is_marked: mark_bytes > 0,
            ended: false,
        })
    }

    /// Appends the text that is available, which may be none. Returns false if no more will come.
    pub fn append_to(&mut self, text: &mut Vec<u8>) -> io::Result<bool> {
        if self.ended {
            return Ok(false);
        }
        let chunk = match self.source.fill_buf() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(true),
            chunk => chunk?,
        };
        self.ended = chunk.is_empty();
        if let Some(decoder) = &mut self.decoder {
            let capacity = decoder.max_utf8_buffer_length_without_replacement(chunk.len()).expect("a chunk is small");
            let mut decoded = String::with_capacity(capacity);
            let (result, _) = decoder.decode_to_string_without_replacement(chunk, &mut decoded, self.ended);
            text.extend_from_slice(decoded.as_bytes());
            if result != DecoderResult::InputEmpty {
                self.invalid = Some(decoder.encoding());
                self.ended = true;
            }
        } else {
            text.extend_from_slice(chunk);
        }
        let read = chunk.len();
        self.source.consume(read);
        Ok(true)
    }
}

/// Returns the encoding and the length of the byte-order mark.
fn detect(head: &[u8], layout: &Layout) -> Result<(&'static Encoding, usize), String> {
    let marked = Encoding::for_bom(head);
    match layout.encoding {
        _ if layout.is_binary() => return Ok((UTF_8, 0)),
        Some(encoding) if marked.is_none() => return Ok((encoding, 0)),
        _ => {}
    }
    if let Some((_, why)) = SIGNATURES.iter().find(|(signature, _)| head.starts_with(signature)) {
        return Err((*why).to_owned());
    }
    if let Some(marked) = marked {
        return Ok(marked);
    }
    // Any bytes may follow the first quote of a dump. Quoted UTF-16 fails later, at its closing quote.
    if layout.format == Format::Csv && head.starts_with(b"\"") {
        return Ok((UTF_8, 0));
    }
    match unmarked_utf16(head) {
        Some(name) => Err(format!(
            "the file looks like UTF-16 without a byte-order mark; pass --encoding {name}, or --encoding utf-8 to keep \
             its bytes"
        )),
        None => Ok((UTF_8, 0)),
    }
}

/// Recognizes UTF-16 by two ASCII characters at the start, or by a delimiter and the position of the line break.
fn unmarked_utf16(head: &[u8]) -> Option<&'static str> {
    let has_delimiter =
        |low: usize| head.as_chunks::<2>().0.iter().any(|unit| unit[1 - low] == 0 && b"\t,;".contains(&unit[low]));
    match head {
        [1..=127, 0, 1..=127, 0, ..] => Some("utf-16le"),
        [0, 1..=127, 0, 1..=127, ..] => Some("utf-16be"),
        [.., 0, b'\n'] if head.len().is_multiple_of(2) && has_delimiter(1) => Some("utf-16be"),
        [.., b'\n'] if !head.len().is_multiple_of(2) && has_delimiter(0) => Some("utf-16le"),
        _ => None,
    }
}
