//! From elements to registers, and from registers to a count. Both must agree with Redis to the last bit.

const INDEX_BITS: u32 = 14;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;
const RANK_BITS: usize = (u64::BITS - INDEX_BITS) as usize;
const SEED: u64 = 0xadc8_3b19;

/// An element's register, and the value that it raises the register to.
pub(super) fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element);
    (hash as usize % REGISTERS, ((hash >> INDEX_BITS) | (1 << RANK_BITS)).trailing_zeros() as u8 + 1)
}

/// Austin Appleby's MurmurHash64A.
fn murmur(bytes: &[u8]) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let shift = |word: u64| word ^ (word >> 47);
    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for word in words {
        hash = multiply(hash ^ multiply(shift(multiply(u64::from_le_bytes(*word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte)));
    }
    shift(multiply(shift(hash)))
}

/// Otmar Ertl's improved estimator, whose corrections for empty and full registers are σ and τ.
pub(super) fn count(registers: &[u8]) -> i64 {
    let mut histogram = [0_u32; 64];
    registers.iter().for_each(|value| histogram[usize::from(*value)] += 1);
    let histogram = histogram.map(f64::from);
    let m = REGISTERS as f64;
    let full = m * tau(1.0 - histogram[RANK_BITS + 1] / m);
    let sum = histogram[1..=RANK_BITS].iter().rfold(full, |sum, count| (sum + count) / 2.0);
    (std::f64::consts::LOG2_E / 2.0 * m * m / (sum + m * sigma(histogram[0] / m))).round() as i64
}

fn sigma(mut x: f64) -> f64 {
    let mut sum = x;
    let mut previous = f64::NAN;
    let mut weight = 1.0;
    while sum != previous {
        x *= x;
        previous = sum;
        sum += x * weight;
        weight *= 2.0;
    }
    sum
}

fn tau(mut x: f64) -> f64 {
    let mut sum = 1.0 - x;
    let mut previous = f64::NAN;
    let mut weight = 0.5;
    while sum != previous {
        x = x.sqrt();
        previous = sum;
        sum -= (1.0 - x) * (1.0 - x) * weight;
        weight /= 2.0;
    }
    sum / 3.0
}
