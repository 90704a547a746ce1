//! Overwrites the value of `:authority` in an HPACK block (RFC 7541), without decoding any string.
//!
//! The replacement has the same encoded length, and decodes to no more characters than the original. That keeps HPACK's
//! dynamic tables compatible: the server evicts no entry before the client does, and since indexes count from the
//! newest entry, each still names the same field. A value is not rewritten if its *name* is an index into the dynamic
//! table.

const NAME: &[u8] = b":authority";
const HUFFMAN_NAME: &[u8] = b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f";
/// The index of the name in the static table.
const NAME_INDEX: u8 = 1;
/// The indexed field `:authority` with an empty value. One byte leaves no space for a value, so it is replaced with an
/// empty `via` header. That is valid because Go, which sends it, puts it last among the pseudo-headers.
const EMPTY_AUTHORITY: u8 = 0x80 | NAME_INDEX;
const EMPTY_VIA: u8 = 0x80 | 60;
/// The length of the Huffman code of `~`. No character of a URI has a longer one.
const TILDE_BITS: usize = 13;
/// `h2` refuses an integer with more bits after its prefix.
const INTEGER_BITS: u32 = 28;

/// The parser's state: what the next byte of the header block belongs to.
#[derive(Clone, Copy, Default)]
pub(super) enum Fields {
    #[default]
    Start,
    /// An index or a table size that did not fit in its first byte.
    Integer { has_value: bool },
    /// The first byte of a string's length.
    Length(Role),
    /// A further byte of the length, with the number of bits before it.
    LongLength(Text, u32),
    /// A string, with the number of bytes before it.
    Text(Text, usize),
}

#[derive(Clone, Copy)]
pub(super) struct Text {
    role: Role,
    is_huffman: bool,
    length: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Role {
    /// A name that matches `:authority` so far.
    AuthorityName,
    AuthorityValue,
    OtherName,
    OtherValue,
}

impl Fields {
    /// Continues the block with `bytes`.
    pub fn rewrite(&mut self, mut bytes: &mut [u8]) {
        while let Some(&byte) = bytes.first() {
            let high_bit = byte & 0x80 != 0;
            let low_bits = usize::from(byte & 0x7f);
            let mut count = 1;
            *self = match *self {
                Self::Start => Self::start(&mut bytes[0]),
                Self::Integer { .. } if high_bit => *self,
                Self::Integer { has_value: true } => Self::Length(Role::OtherValue),
                Self::Integer { has_value: false } => Self::Start,
                Self::Length(role) => {
                    let text = Text { role, is_huffman: high_bit, length: low_bits };
                    if low_bits == 0x7f { Self::LongLength(text, 0) } else { text.at(0) }
                }
                Self::LongLength(mut text, bits) => {
                    text.length += low_bits << bits;
                    if high_bit && bits + 7 < INTEGER_BITS { Self::LongLength(text, bits + 7) } else { text.at(0) }
                }
                Self::Text(mut text, offset) => {
                    count = bytes.len().min(text.length - offset);
                    text.rewrite(offset, &mut bytes[..count]);
                    text.at(offset + count)
                }
            };
            bytes = &mut bytes[count..];
        }
    }

    fn start(byte: &mut u8) -> Self {
        if *byte == EMPTY_AUTHORITY {
            *byte = EMPTY_VIA;
        }
        // An indexed field, a literal for the table, a table size, and any other literal.
        let (mask, has_value) = match byte.leading_zeros() {
            0 => (0x7f, false),
            1 => (0x3f, true),
            2 => (0x1f, false),
            _ => (0x0f, true),
        };
        match *byte & mask {
            index if index == mask => Self::Integer { has_value },
            _ if !has_value => Self::Start,
            0 => Self::Length(Role::AuthorityName),
            NAME_INDEX => Self::Length(Role::AuthorityValue),
            _ => Self::Length(Role::OtherValue),
        }
    }
}

impl Text {
    /// The state after `offset` bytes of this string.
    fn at(self, offset: usize) -> Fields {
        match self.role {
            _ if offset < self.length => Fields::Text(self, offset),
            Role::AuthorityName if self.length == self.name().len() => Fields::Length(Role::AuthorityValue),
            Role::AuthorityName | Role::OtherName => Fields::Length(Role::OtherValue),
            Role::AuthorityValue | Role::OtherValue => Fields::Start,
        }
    }

    fn name(self) -> &'static [u8] {
        if self.is_huffman { HUFFMAN_NAME } else { NAME }
    }

    fn rewrite(&mut self, offset: usize, part: &mut [u8]) {
        match self.role {
            Role::AuthorityName if !self.name()[offset..].starts_with(part) => self.role = Role::OtherName,
            Role::AuthorityValue if self.is_huffman => {
                for (index, byte) in (offset..).zip(part) {
                    *byte = (0..8).fold(0, |byte, bit| byte << 1 | u8::from(self.huffman_bit(8 * index + bit)));
                }
            }
            Role::AuthorityValue => part.fill(b'~'),
            _ => {}
        }
    }

    /// A bit of the new value: as many `~` (1111111111101) as fit, then `Z` (11111101) if it fits, then ones as padding.
    fn huffman_bit(self, index: usize) -> bool {
        let in_code = index % TILDE_BITS;
        match 8 * self.length - (index - in_code) {
            TILDE_BITS.. => in_code != 11,
            8.. => in_code != 6,
            _ => true,
        }
    }
}
