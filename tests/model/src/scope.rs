//! The keys that a request touches.

use bytes::Bytes;
use drover_types::Interval;

use crate::catalog::{beside, key};

/// The keys that a request touches: either one, or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The key in the moving range.
    Key,
    /// The key beside the moving range.
    Beside,
    /// The interval that covers both keys and crosses the moving range's boundary.
    Both,
}

/// Both keys, in the index order that [`crate::ghost::Ghost`] uses.
pub fn keys() -> [Bytes; 2] {
    [key(), beside()]
}

impl Scope {
    /// The indexes of the touched keys.
    pub fn indexes(self) -> &'static [usize] {
        match self {
            Scope::Key => &[0],
            Scope::Beside => &[1],
            Scope::Both => &[0, 1],
        }
    }

    /// The interval that the gates check.
    pub fn footprint(self) -> Interval {
        match self {
            Scope::Key => Interval::point(key()),
            Scope::Beside => Interval::point(beside()),
            Scope::Both => {
                let end = Interval::point(key()).end().clone();
                Interval::new(beside(), end).expect("the key beside lies left of the key")
            }
        }
    }
}
