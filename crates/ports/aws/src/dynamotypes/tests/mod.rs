//! Tests of the crate. Expressions run against [`crate::dynamotypes::fuzzing::sample`] unless they bring an item.

mod conditions;
mod items;
mod keys;
mod legacy;
mod numbers;
mod parsing;
mod updates;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::dynamotypes::{Error, Number, Value};

fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(1000) }
}

fn number(text: &str) -> Number {
    text.parse().unwrap()
}

fn any_number() -> impl Strategy<Value = Number> {
    (any::<bool>(), any::<u128>(), 0..=38u32, -130..=88i64).prop_map(|(negative, bits, digits, exponent)| {
        Number::new(negative, bits % 10u128.pow(digits), exponent).unwrap()
    })
}

/// Null inside this many lists.
fn nested(lists: usize) -> Value {
    (0..lists).fold(Value::Null, |value, _| Value::L(vec![value]))
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Error>, expected: &str) {
    let Err(error) = result else { panic!("accepted, but expected: {expected}") };
    assert!(error.to_string().contains(expected), "{error}\nexpected: {expected}");
}
