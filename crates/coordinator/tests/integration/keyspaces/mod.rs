//! Requests in keyspaces, in every state of an adoption.

mod adoption;
mod differential;
mod isolation;
mod switch;
mod watch;
