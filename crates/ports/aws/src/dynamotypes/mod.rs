//! DynamoDB's data model and expression language, as pure functions.
//!
//! An [`Item`] maps names to [`Value`]s. It has three representations:
//!
//! | form | written by | read by |
//! |---|---|---|
//! | DynamoDB's JSON | `Serialize` | [`item_from_json`], [`item_from_text`], [`Value::from_json`] |
//! | the value of a row | [`encode_item`] | [`decode_item`] |
//! | part of the key of a row | [`Value::encode_key`] | only compared |
//!
//! Values are canonical: numbers are normalized, and maps and sets are sorted. Equal values therefore have equal bytes
//! in every form.
//!
//! [`Placeholders`] parses the expressions of a request, and [`legacy`] the parameters that predate them.
//! This module knows nothing of tables, transactions or HTTP.

mod codec;
mod error;
mod expression;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod json;
mod key;
mod number;
#[cfg(test)]
mod tests;
mod value;

pub use codec::{decode_item, encode_item};
pub use error::Error;
pub use expression::{Condition, KeyCondition, KeyQuery, KeyTest, Placeholders, Projection, Update, legacy};
pub use json::{item_from_json, item_from_text};
pub use number::Number;
pub use value::{Item, MAX_ITEM_BYTES, Value, item_size};
