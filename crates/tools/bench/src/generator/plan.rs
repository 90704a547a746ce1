use super::{Distribution, Mix};

/// The load to generate.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub mix: Mix,
    pub distribution: Distribution,
    /// The number of prefilled keys; at least 1.
    pub keys: u64,
    pub value_bytes: usize,
    /// The number of accounts of [`Mix::Bank`]; at least 2.
    pub accounts: u64,
    /// The accounts form this many equal ranges, and a transfer stays within one. At most half of `accounts`.
    pub tenants: u64,
    /// Each client has one request in flight.
    pub clients: u32,
    pub seed: u64,
}
