//! Decimal numbers. Nothing is ever rounded: a result that does not fit is an error.

use std::cmp::Ordering;
use std::fmt;
use std::num::IntErrorKind;
use std::str::FromStr;

use crate::dynamotypes::error::{Error, Result, excerpt, invalid};

const MAX_DIGITS: u32 = 38;
/// The powers of ten that a leading digit may have.
const MIN_MAGNITUDE: i64 = -130;
const MAX_MAGNITUDE: i64 = 125;
const _: () = assert!(MAX_MAGNITUDE - MIN_MAGNITUDE <= u8::MAX as i64, "a key holds the magnitude in one byte");

const TOO_PRECISE: &str = "Attempting to store more than 38 significant digits in a Number";
const OVERFLOW: &str = "Number overflow. Attempting to store a number with magnitude larger than supported range";
const UNDERFLOW: &str = "Number underflow. Attempting to store a number with magnitude smaller than supported range";

/// Zero, or up to 38 significant digits with an absolute value of at least 1e-130 and below 1e126.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Number {
    negative: bool,
    /// Has no trailing zeros, so each number has one representation.
    coefficient: u128,
    exponent: i64,
}

impl Number {
    const ZERO: Self = Self { negative: false, coefficient: 0, exponent: 0 };

    /// Normalizes ±`coefficient` × 10^`exponent`, and checks its precision and range.
    pub(crate) fn new(negative: bool, mut coefficient: u128, mut exponent: i64) -> Result<Self> {
        if coefficient == 0 {
            return Ok(Self::ZERO);
        }
        while coefficient.is_multiple_of(10) {
            coefficient /= 10;
            exponent += 1;
        }
        let number = Self { negative, coefficient, exponent };
        match number.magnitude() {
            _ if number.digits() > MAX_DIGITS => Err(invalid(TOO_PRECISE)),
            ..MIN_MAGNITUDE => Err(invalid(UNDERFLOW)),
            MIN_MAGNITUDE..=MAX_MAGNITUDE => Ok(number),
            _ => Err(invalid(OVERFLOW)),
        }
    }

    /// The arguments of [`Self::new`].
    pub(crate) fn parts(self) -> (bool, u128, i64) {
        (self.negative, self.coefficient, self.exponent)
    }

    /// The greatest integer that is not above the number, if it fits.
    pub fn floor_i64(self) -> Option<i64> {
        let whole = match self.exponent {
            0.. => shift(self.coefficient, self.exponent)?,
            // There is a fraction, since the last digit is not zero.
            _ => shift(1, -self.exponent).map_or(0, |unit| self.coefficient / unit) + u128::from(self.negative),
        };
        let whole = i128::try_from(whole).ok()?;
        i64::try_from(if self.negative { -whole } else { whole }).ok()
    }

    pub(crate) fn plus(self, other: Self) -> Result<Self> {
        if self == Self::ZERO || other == Self::ZERO {
            return Ok(if self == Self::ZERO { other } else { self });
        }
        // An overflow of 128 bits means that the exponents differ and the exact sum has over 38 significant digits.
        let too_precise = || invalid(TOO_PRECISE);
        let exponent = self.exponent.min(other.exponent);
        let left = shift(self.coefficient, self.exponent - exponent).ok_or_else(too_precise)?;
        let right = shift(other.coefficient, other.exponent - exponent).ok_or_else(too_precise)?;
        if self.negative == other.negative {
            Self::new(self.negative, left.checked_add(right).ok_or_else(too_precise)?, exponent)
        } else {
            Self::new(if left > right { self.negative } else { other.negative }, left.abs_diff(right), exponent)
        }
    }

    pub(crate) fn minus(self, other: Self) -> Result<Self> {
        self.plus(Self { negative: !other.negative && other != Self::ZERO, ..other })
    }

    /// DynamoDB's documented approximation: one byte, and one for every two significant digits.
    pub(crate) fn size(self) -> usize {
        1 + self.digits().div_ceil(2) as usize
    }

    /// The sign, the magnitude and the digits, in a form that sorts like the number. This is stored in keys.
    pub(crate) fn sort_key(self) -> (u8, u8, u128) {
        if self == Self::ZERO {
            return (2, 0, 0);
        }
        let magnitude = (self.magnitude() - MIN_MAGNITUDE) as u8;
        let padded = self.coefficient * 10u128.pow(MAX_DIGITS - self.digits());
        if self.negative { (1, !magnitude, !padded) } else { (3, magnitude, padded) }
    }

    fn digits(self) -> u32 {
        self.coefficient.checked_ilog10().map_or(0, |log| log + 1)
    }

    fn magnitude(self) -> i64 {
        self.exponent + i64::from(self.digits()) - 1
    }
}

fn shift(coefficient: u128, places: i64) -> Option<u128> {
    coefficient.checked_mul(10u128.checked_pow(places.try_into().ok()?)?)
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl FromStr for Number {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let malformed = || invalid(format!("The parameter cannot be converted to a numeric value: {}", excerpt(text)));
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = || whole.bytes().chain(fraction.bytes());
        if digits().next().is_none() || !digits().all(|digit| digit.is_ascii_digit()) {
            return Err(malformed());
        }
        let exponent = exponent.parse::<i32>().map_err(|error| match error.kind() {
            IntErrorKind::PosOverflow => invalid(OVERFLOW),
            IntErrorKind::NegOverflow => invalid(UNDERFLOW),
            _ => malformed(),
        })?;
        let zeros = digits().rev().take_while(|&digit| digit == b'0').count();
        let coefficient = digits()
            .take(whole.len() + fraction.len() - zeros)
            .try_fold(0u128, |sum, digit| sum.checked_mul(10)?.checked_add(u128::from(digit - b'0')))
            .ok_or_else(|| invalid(TOO_PRECISE))?;
        Self::new(text.starts_with('-'), coefficient, i64::from(exponent) + zeros as i64 - fraction.len() as i64)
    }
}

/// Plain notation, without an exponent.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.negative { "-" } else { "" };
        let places = self.exponent.unsigned_abs() as usize;
        if self.exponent >= 0 {
            return write!(f, "{sign}{}{:0<places$}", self.coefficient, "");
        }
        let digits = format!("{:0width$}", self.coefficient, width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        write!(f, "{sign}{whole}.{fraction}")
    }
}
