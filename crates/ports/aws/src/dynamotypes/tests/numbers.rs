use proptest::prelude::*;

use super::{any_number, assert_refused, number, seeded};
use crate::dynamotypes::Number;

#[test]
fn numbers_print_in_one_plain_form() {
    for (text, printed) in [("+1E3", "1000"), ("-0.0", "0"), ("001.50", "1.5"), ("-.5e-002", "-0.005"), ("7.", "7")] {
        assert_eq!(number(text).to_string(), printed);
    }
    assert_eq!(number(&format!("{0}1.{0}", "0".repeat(500))), number("1"));
}

#[test]
fn malformed_and_unrepresentable_numbers_are_refused() {
    for text in ["", ".", "-", "--1", "e1", "1e", "1e1.0", " 1", "1 ", "1.2.3", "nan", "0x1", "١"] {
        assert_refused(text.parse::<Number>(), "cannot be converted to a numeric value");
    }
    for (text, expected) in [
        ("1e126", "overflow"),
        ("10e2147483647", "overflow"),
        ("1e99999999999", "overflow"),
        ("-9e-131", "underflow"),
        (&"1".repeat(39), "38 significant digits"),
        (&"9".repeat(99), "38 significant digits"),
    ] {
        assert_refused(text.parse::<Number>(), expected);
    }
}

#[test]
fn arithmetic_is_exact_or_fails() {
    let nines = number(&"9".repeat(38));
    assert_eq!(number("0.1").plus(number("0.2")), Ok(number("0.3")));
    assert_eq!(nines.plus(number("1")), Ok(number("1e38")));
    assert_eq!(number("1e38").minus(number("1")), Ok(nines));
    assert_eq!(number("1e125").minus(number("0")), Ok(number("1e125")));
    assert_refused(nines.plus(number("2")), "38 significant digits");
    assert_refused(nines.plus(number("3e38")), "38 significant digits");
    assert_refused(number("1e100").minus(number("1")), "38 significant digits");
    assert_refused(number("9e125").plus(number("1e125")), "overflow");
    assert_refused(number("1.1e-130").minus(number("1e-130")), "underflow");
}

#[test]
fn the_floor_handles_extreme_magnitudes() {
    let floors = ["1e-130", "-1e-130", "-9223372036854775808", "9223372036854775808", "1e125"];
    assert_eq!(floors.map(|text| number(text).floor_i64()), [Some(0), Some(-1), Some(i64::MIN), None, None]);
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn text_round_trips(value in any_number()) {
        prop_assert_eq!(number(&value.to_string()), value);
    }

    #[test]
    fn numbers_agree_with_scaled_integers(a: i64, b: i64, zeros in [0..18u32, 0..18u32], scale in -130..80) {
        prop_assert_eq!(number(&format!("{a}e-1")).floor_i64(), Some(a.div_euclid(10)));
        let a = i128::from(a) * 10i128.pow(zeros[0]);
        let b = i128::from(b) * 10i128.pow(zeros[1]);
        let scaled = |integer: i128| number(&format!("{integer}e{scale}"));
        prop_assert_eq!(scaled(a).plus(scaled(b)), Ok(scaled(a + b)));
        prop_assert_eq!(scaled(a).minus(scaled(b)), Ok(scaled(a - b)));
        prop_assert_eq!(scaled(a).cmp(&scaled(b)), a.cmp(&b));
    }
}
