//! Network faults between nodes on loopback: a description of the faults, and the TCP proxies that apply them.

mod caller;
mod faults;
mod proxy;

pub use faults::{Cut, Faults, Noise, NoiseKind, halves, ring};
pub use proxy::Proxies;
