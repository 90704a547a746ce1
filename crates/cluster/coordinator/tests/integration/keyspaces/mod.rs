//! Requests in keyspaces, in every state of an adoption.

mod adoption;
mod differential;
mod ingestion;
mod isolation;
mod legacy;
mod served;
mod switch;
mod watch;
