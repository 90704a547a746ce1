//! The workloads, as shares of request types.

use clap::ValueEnum;
use rand::RngExt;

use super::keys::Distribution;
use super::report::Kind;

/// The workload. The YCSB mixes follow Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (2010).
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Mix {
    Put,
    Get,
    /// Half puts, half gets.
    #[value(name = "50-50")]
    Half,
    /// Compare-and-set against a cached version; on etcd, a Txn that compares the revision and puts.
    Cas,
    /// Atomic increments of counters; with --keys 1, of one hot key.
    Increment,
    /// Transactions that read and write one key; with unary calls, a get and a compare-and-set.
    Rmw,
    /// Transactions that read and write two keys of one group.
    TxnOneGroup,
    /// Transactions that read and write two keys of two groups.
    TxnTwoGroups,
    /// Transfers between two of --accounts accounts; the total is checked in one snapshot at the end.
    Bank,
    /// 50% gets, 50% puts.
    YcsbA,
    /// 95% gets, 5% puts.
    YcsbB,
    /// Only gets.
    YcsbC,
    /// 95% gets of recent keys, 5% inserts.
    YcsbD,
    /// 95% scans of 1 to 100 rows, 5% inserts.
    YcsbE,
    /// 50% gets, 50% atomic read-modify-writes.
    YcsbF,
}

impl Mix {
    /// Whether its transactions span two keys. Those need the native client, and pick their keys uniformly.
    pub fn has_two_keys(self) -> bool {
        matches!(self, Mix::TxnOneGroup | Mix::TxnTwoGroups | Mix::Bank)
    }

    pub(super) fn has_transactions(self) -> bool {
        self.has_two_keys() || matches!(self, Mix::Rmw | Mix::YcsbF)
    }

    pub fn default_distribution(self) -> Distribution {
        match self {
            Mix::YcsbA | Mix::YcsbB | Mix::YcsbC | Mix::YcsbE | Mix::YcsbF => Distribution::Zipfian,
            Mix::YcsbD => Distribution::Latest,
            _ => Distribution::Uniform,
        }
    }

    /// Draws the type of the next request.
    pub(super) fn draw(self, random: &mut impl RngExt) -> Kind {
        let mut either = |share, this, other| if random.random_bool(share) { this } else { other };
        match self {
            Mix::Put => Kind::Put,
            Mix::Get | Mix::YcsbC => Kind::Get,
            Mix::Half | Mix::YcsbA => either(0.5, Kind::Put, Kind::Get),
            Mix::Cas => Kind::Cas,
            Mix::Increment => Kind::Increment,
            Mix::Rmw => Kind::Rmw,
            Mix::TxnOneGroup => Kind::TxnOne,
            Mix::TxnTwoGroups => Kind::TxnTwo,
            Mix::Bank => Kind::Bank,
            Mix::YcsbB => either(0.95, Kind::Get, Kind::Put),
            Mix::YcsbD => either(0.95, Kind::Get, Kind::Insert),
            Mix::YcsbE => either(0.95, Kind::Scan, Kind::Insert),
            Mix::YcsbF => either(0.5, Kind::Get, Kind::Rmw),
        }
    }
}
