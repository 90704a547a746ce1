//! Names from earlier releases, kept so that programs written against them still compile.

#[doc(hidden)]
pub use crate::{
    GroupReply as GroupAnswer, decode_base_checksum as decode_base_sum, encode_base_checksum as encode_base_sum,
};

// A variant with fields can have no alias inside its enum, so these two are declared under their released names.
pub use crate::{GroupOp::JudgeCatalog as DryRunCatalog, GroupReply::Judged as DryRunReply};
