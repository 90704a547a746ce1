//! Redis's wire protocol, RESP.

mod reply;

pub use reply::Reply;
