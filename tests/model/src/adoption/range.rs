//! One side of an adoption, in whichever group owns it.

/// Versions of the key, as a set of commit timestamps: bit `n` is the version at `n`.
pub type Rows = u8;

/// The timestamp of the newest version at or below `at`.
pub fn visible(rows: Rows, at: u8) -> Option<u8> {
    (0..=at).rev().find(|ts| rows & (1 << ts) != 0)
}

/// The progress of a move, with the target's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Move {
    Tracking(Rows),
    Sealed(Rows),
    /// The map of this version names the target, which is not active yet.
    HandedOver(Rows, usize),
}

/// A transaction's lock, with its commit timestamp once it is decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Lock(pub Option<u8>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Range {
    pub acquired_version: usize,
    pub rows: Rows,
    pub safe_point: u8,
    pub lock: Option<Lock>,
    /// Whether the retried operation has a record here.
    pub has_record: bool,
    pub moving: Option<Move>,
}

impl Range {
    pub fn is_served(&self) -> bool {
        !matches!(self.moving, Some(Move::HandedOver(..)))
    }

    pub fn is_sealed(&self) -> bool {
        matches!(self.moving, Some(Move::Sealed(_)))
    }

    /// The owner gate and the composed gate.
    pub fn admits(&self, version: usize) -> bool {
        self.is_served() && version >= self.acquired_version
    }

    pub fn admits_write(&self, version: usize) -> bool {
        self.admits(version) && !self.is_sealed() && self.lock.is_none()
    }

    /// The visible version, or `None` if the read is refused.
    pub fn read(&self, version: usize, at: u8) -> Option<Option<u8>> {
        (self.admits(version) && self.lock.is_none() && at >= self.safe_point).then(|| visible(self.rows, at))
    }

    pub fn put(&mut self, ts: u8) {
        self.rows |= 1 << ts;
        if let Some(Move::Tracking(copy)) = &mut self.moving {
            *copy |= 1 << ts;
        }
    }
}
