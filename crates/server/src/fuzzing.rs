//! Fuzz entry points and seed inputs for the private decoders of a node. Not part of the API.

pub use drover_config::fuzzing::*;
pub use drover_coordinator::feeds::fuzzing::*;
pub use drover_datadir::fuzzing::*;
pub use drover_front::fuzzing::*;
pub use drover_kit::socket::fuzzing::*;

pub use crate::admin::fuzzing::{http_input, http_inputs};
pub use crate::grpc::fuzzing::session_message;
pub use crate::services::fuzzing::{timeout_header, timeout_headers, unary_request, unary_requests};
