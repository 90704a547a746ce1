//! DynamoDB's expressions. Keywords ignore case, and function names do not.
//!
//! ```text
//! path       = name ("." name | "[" digits "]")*          name = word | "#" word
//! operand    = path | ":" word | function "(" operand ("," operand)* ")"
//! projection = path ("," path)*
//! condition  = condition OR condition | condition AND condition | NOT condition | "(" condition ")"
//!            | operand comparator operand | operand BETWEEN operand AND operand
//!            | operand IN "(" operand ("," operand)* ")" | predicate "(" operand ("," operand)* ")"
//! update     = (SET path "=" operand (("+" | "-") operand)?, ... | REMOVE path, ...
//!            | ADD path ":" word, ... | DELETE path ":" word, ...)+
//! ```
//!
//! Filters and key conditions are conditions. Parsing resolves placeholders and makes every check that needs no item.
//!
//! A short expression can name a large value hundreds of times. Therefore placeholders are shared rather than copied,
//! a test between constants is evaluated once, and an update stops copying when it exceeds the size of an item.

mod condition;
mod key_condition;
pub mod legacy;
mod operand;
mod parser;
mod path;
mod placeholders;
mod projection;
mod update;

pub use condition::Condition;
pub use key_condition::{KeyCondition, KeyQuery, KeyTest};
pub use placeholders::Placeholders;
pub use projection::Projection;
pub use update::Update;
