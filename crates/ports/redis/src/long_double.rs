//! The arithmetic of `INCRBYFLOAT` and `HINCRBYFLOAT`.
//!
//! Redis uses C's `long double`, which on x86-64 has a significand of 64 bits. Every such number is a whole multiple of the
//! smallest one. Each step here is therefore exact in big integers, and then rounds once, as the processor does. The
//! result is the same on any machine.

use bytes::Bytes;
use num_bigint::{BigInt, BigUint, Sign};

use crate::{Error, Result};

const SIGNIFICAND_BITS: u64 = 64;
/// The smallest number is 2 to the power of minus this.
const FRACTION_BITS: u64 = 16_445;
/// A finite number is below 2 to the power of this.
const INTEGER_BITS: u64 = 16_384;
/// Redis refuses text of this length.
const MAX_TEXT_BYTES: usize = 5 << 10;
/// With a larger decimal exponent, any nonzero number that fits in [`MAX_TEXT_BYTES`] is out of range.
const MAX_EXPONENT: u32 = 11_000;
/// Redis prints a sum with at most this many decimals.
const DECIMALS: usize = 17;

/// A number, in multiples of the smallest one.
pub(crate) struct LongDouble(BigInt);

impl LongDouble {
    /// Accepts decimal numbers and infinity. Refuses NaN, and numbers that would round to zero or infinity.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() < MAX_TEXT_BYTES)?;
        // The syntax is that of any float.
        let is_negative = text.parse::<f64>().ok().filter(|value| !value.is_nan())?.is_sign_negative();
        let text = text.trim_start_matches(['+', '-']);
        if text.starts_with(['i', 'I']) {
            return Some(Self(BigInt::from(1) << (INTEGER_BITS + FRACTION_BITS)));
        }
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let units = [integer, fraction].concat().parse::<BigUint>().ok()? << FRACTION_BITS;
        if units == BigUint::ZERO {
            return Some(Self(BigInt::ZERO));
        }
        let exponent = exponent.parse::<i32>().ok()?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
        let power = power_of_ten(Some(exponent.unsigned_abs()).filter(|size| *size <= MAX_EXPONENT)?);
        let (dividend, divisor) = if exponent < 0 { (units, power) } else { (units * power, BigUint::from(1_u8)) };
        let number = Self::nearest(if is_negative { Sign::Minus } else { Sign::Plus }, &dividend, &divisor);
        (number.0 != BigInt::ZERO && !number.is_infinite()).then_some(number)
    }

    pub fn is_infinite(&self) -> bool {
        self.0.bits() > INTEGER_BITS + FRACTION_BITS
    }

    /// Returns the sum as Redis prints and stores it: without an exponent or trailing zeros.
    pub fn add(&self, other: &Self) -> Result<Bytes> {
        let exact = &self.0 + &other.0;
        let one = BigUint::from(1_u8);
        let sum = Self::nearest(exact.sign(), exact.magnitude(), &one);
        if [self, other, &sum].into_iter().any(Self::is_infinite) {
            return Err(Error::new("increment would produce NaN or Infinity"));
        }
        let scaled = divide(&(sum.0.magnitude() * power_of_ten(DECIMALS as u32)), &(one << FRACTION_BITS));
        let sign = if sum.0.sign() == Sign::Minus && scaled != BigUint::ZERO { "-" } else { "" };
        let digits = format!("{scaled:0width$}", width = DECIMALS + 1);
        let (integer, fraction) = digits.split_at(digits.len() - DECIMALS);
        Ok(format!("{sign}{integer}.{fraction}").trim_end_matches('0').trim_end_matches('.').to_owned().into())
    }

    /// Rounds `dividend / divisor`, counted in multiples of the smallest number, to the nearest `long double`.
    fn nearest(sign: Sign, dividend: &BigUint, divisor: &BigUint) -> Self {
        let excess_bits = (dividend / divisor).bits().saturating_sub(SIGNIFICAND_BITS);
        Self(BigInt::from_biguint(sign, divide(dividend, &(divisor << excess_bits)) << excess_bits))
    }
}

fn power_of_ten(exponent: u32) -> BigUint {
    BigUint::from(10_u8).pow(exponent)
}

/// Rounds a quotient to the nearest integer, and a tie to the even one.
fn divide(dividend: &BigUint, divisor: &BigUint) -> BigUint {
    let quotient = dividend / divisor;
    let twice_remainder = (dividend % divisor) << 1_u8;
    let rounds_up = twice_remainder > *divisor || (twice_remainder == *divisor && quotient.bit(0));
    quotient + u8::from(rounds_up)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(first: &str, second: &str) -> Option<Result<Bytes>> {
        Some(LongDouble::parse(first.as_bytes())?.add(&LongDouble::parse(second.as_bytes())?))
    }

    /// The sums are Redis 7.0's on x86-64.
    #[test]
    fn sums_have_the_digits_of_redis() {
        for (first, second, expected) in [
            ("9007199254740992", "1", "9007199254740993"),
            ("18446744073709551615", "1", "18446744073709551616"),
            ("18446744073709551616", "1", "18446744073709551616"),
            ("18446744073709551616", "3", "18446744073709551620"),
            ("0.1", "0.2", "0.3"),
            ("1000", "1.8", "1001.79999999999999999"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0E2", "5200"),
            ("1e30", "1", "1000000000000000000024696061952"),
            ("-.5", "+1.", "0.5"),
            ("1", "-1", "0"),
            ("-1e-30", "-0", "0"),
            ("1e-4950", "0e99999999999", "0"),
            ("-3", "0.00000000000000001", "-2.99999999999999999"),
            ("0.000003814697265625", "0", "0.00000381469726562"),
            ("0.000011444091796875", "0", "0.00001144409179688"),
        ] {
            assert_eq!(sum(first, second), Some(Ok(expected.into())), "{first} + {second}");
        }
    }

    #[test]
    fn the_range_is_that_of_redis() {
        let long = format!("0.{}", "1".repeat(MAX_TEXT_BYTES - 2));
        for text in ["", "nan", " 1", "1 ", "1_0", "--1", ".", "1e", "1.2e4932", "1e-4951", "1e99999999999", &long] {
            assert!(sum(text, "0").is_none(), "{text}");
        }
        for (first, second) in [("inf", "1"), ("+Infinity", "-inf"), ("1e4932", "1e4932")] {
            assert!(sum(first, second).unwrap().is_err(), "{first} + {second}");
        }
        assert_eq!(sum("1.1e4932", "1").unwrap().unwrap().len(), 4933);
    }
}
