//! Redis's format of a HyperLogLog.
//!
//! ```text
//! header    "HYLL" | 0 if dense, 1 if sparse | unused (3) | cached count (8, little-endian; negative if stale)
//! dense     16,384 registers of 6 bits, from the least significant bit of each byte
//! sparse    runs of registers, with each number one less than it means:
//!             00nnnnnn             n zeros
//!             01nnnnnn nnnnnnnn    n zeros
//!             1vvvvvnn             n times v
//! ```

use super::estimate::{self, REGISTERS};
use crate::{Error, Result};

const HEADER_BYTES: usize = 16;
/// The default of Redis's `hll-sparse-max-bytes`.
const MAX_SPARSE_BYTES: usize = 3000;
const NOT_A_SKETCH: Error = Error::fixed("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPTED: Error = Error::fixed("INVALIDOBJ Corrupted HLL object detected");

/// A decoded HyperLogLog. The header's cached count is ignored, and is always written as stale.
#[derive(Debug)]
pub(crate) struct Sketch {
    pub registers: Vec<u8>,
    /// A dense sketch never becomes sparse again.
    is_dense: bool,
}

impl Sketch {
    pub fn empty() -> Self {
        Self { registers: vec![0; REGISTERS], is_dense: false }
    }

    pub fn decode(string: &[u8]) -> Result<Self> {
        let (header, body) = string.split_at_checked(HEADER_BYTES).ok_or(NOT_A_SKETCH)?;
        match &header[..5] {
            b"HYLL\x00" if body.len() == REGISTERS * 6 / 8 => {
                let unpack =
                    |&[a, b, c]: &[u8; 3]| [a & 63, (a >> 6) | ((b & 15) << 2), (b >> 4) | ((c & 3) << 4), c >> 2];
                Ok(Self { registers: body.as_chunks().0.iter().flat_map(unpack).collect(), is_dense: true })
            }
            b"HYLL\x01" => Ok(Self { registers: decode_runs(body).ok_or(CORRUPTED)?, is_dense: false }),
            _ => Err(NOT_A_SKETCH),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let runs = if self.is_dense { None } else { encode_runs(&self.registers) };
        let encoding = [runs.is_some().into(), 0, 0, 0];
        let pack = |&[a, b, c, d]: &[u8; 4]| [a | (b << 6), (b >> 2) | (c << 4), (c >> 4) | (d << 2)];
        let body = runs.unwrap_or_else(|| self.registers.as_chunks().0.iter().flat_map(pack).collect());
        [&b"HYLL"[..], &encoding, &i64::MIN.to_le_bytes(), &body].concat()
    }

    /// Returns whether a register has changed.
    pub fn add(&mut self, element: &[u8]) -> bool {
        let (index, value) = estimate::register_of(element);
        let old = self.registers[index];
        self.registers[index] = old.max(value);
        old < value
    }

    pub fn merge(&mut self, other: &Self) {
        self.is_dense |= other.is_dense;
        self.registers.iter_mut().zip(&other.registers).for_each(|(value, other)| *value = (*value).max(*other));
    }

    pub fn count(&self) -> i64 {
        estimate::count(&self.registers)
    }
}

fn decode_runs(mut runs: &[u8]) -> Option<Vec<u8>> {
    let mut registers = Vec::with_capacity(REGISTERS);
    while registers.len() < REGISTERS {
        let (value, further) = match *runs.split_off_first()? {
            code @ ..0x40 => (0, code.into()),
            code @ 0x40..0x80 => (0, u16::from_be_bytes([code & 63, *runs.split_off_first()?])),
            code => (((code >> 2) & 31) + 1, (code & 3).into()),
        };
        registers.resize(registers.len() + usize::from(further) + 1, value);
    }
    (registers.len() == REGISTERS && runs.is_empty()).then_some(registers)
}

/// Returns `None` if the registers need the dense form.
fn encode_runs(registers: &[u8]) -> Option<Vec<u8>> {
    let mut runs = Vec::new();
    for run in registers.chunk_by(u8::eq) {
        match (run[0], run.len() - 1) {
            (0, further @ ..64) => runs.push(further as u8),
            (0, further) => runs.extend((0x4000 | further as u16).to_be_bytes()),
            (value @ 1..=32, _) => {
                runs.extend(run.chunks(4).map(|part| 0x80 | ((value - 1) << 2) | (part.len() as u8 - 1)))
            }
            _ => return None,
        }
    }
    (HEADER_BYTES + runs.len() <= MAX_SPARSE_BYTES).then_some(runs)
}
