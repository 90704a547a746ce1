//! The value of a row whose chunk has its level's full width.
//!
//! ```text
//! leaf      generation (8) | label | 00 | value
//! branch    generation (8) | label | 01 | id (8) | extents
//! ```
//!
//! An element of exactly that width has a plain value if it was written before the tree's first long element. The
//! leading generation tells a node from such a value: it is random and no command reveals it, so a client's value does
//! not start with it.

use bytes::{Buf, Bytes};

use crate::rows::Generation;
use crate::rows::codec::{put_bytes, put_extents, take_bytes, take_extents};
use crate::rows::extents::Extents;

/// The random id of the level below a branch.
pub(super) type BranchId = [u8; 8];

#[derive(Debug, PartialEq, Eq)]
pub(in crate::rows) struct Node {
    /// What follows the chunk in all of the node's elements.
    pub(super) label: Bytes,
    pub(super) content: Content,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// The value of the one element, which ends with the label.
    Leaf(Bytes),
    /// The level that has the rest of each element.
    Branch(BranchId, Extents),
}

impl Node {
    pub(super) fn leaf(label: Bytes, value: Bytes) -> Self {
        Self { label, content: Content::Leaf(value) }
    }

    pub(super) fn elements(&self) -> u64 {
        if let Content::Branch(_, extents) = &self.content { extents.len() } else { 1 }
    }

    pub fn encode(&self, generation: &Generation) -> Bytes {
        let mut out = generation.to_vec();
        put_bytes(&mut out, &self.label);
        match &self.content {
            Content::Leaf(value) => {
                out.push(0);
                out.extend_from_slice(value);
            }
            Content::Branch(id, extents) => {
                out.push(1);
                out.extend(id);
                put_extents(&mut out, extents);
            }
        }
        out.into()
    }

    pub fn decode(generation: &Generation, mut input: Bytes) -> Option<Self> {
        if !input.starts_with(generation) {
            return Some(Self::leaf(Bytes::new(), input));
        }
        input.advance(generation.len());
        let label = take_bytes(&mut input)?;
        let content = match input.try_get_u8().ok()? {
            0 => Content::Leaf(input),
            1 => Content::Branch(input.try_get_u64().ok()?.to_be_bytes(), take_extents(&mut input)?),
            _ => return None,
        };
        Some(Self { label, content })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let content = Content::Branch(*b"abcdefgh", Extents::between(b"a", b"b", 2));
        for (node, bytes) in [
            (Node::leaf("rest".into(), "v".into()), &b"12345678\x04rest\0v"[..]),
            (Node { label: Bytes::new(), content }, b"12345678\0\x01abcdefgh\0\x01a\x01b\x02\0"),
        ] {
            assert_eq!(node.encode(b"12345678"), bytes);
            assert_eq!(Node::decode(b"12345678", bytes.into()), Some(node));
        }
        assert_eq!(Node::decode(b"12345678", "plain".into()), Some(Node::leaf(Bytes::new(), "plain".into())));
    }
}
