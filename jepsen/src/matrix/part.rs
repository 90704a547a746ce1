//! Divides a tier into parts that can run on different days or machines.

use std::str::FromStr;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use crate::nemesis::Fault;
use crate::run::Test;

/// One of several equal parts of a tier, written as `1/3`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    number: usize,
    count: usize,
}

impl FromStr for Part {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse =
            |(number, count): (&str, &str)| Some(Self { number: number.parse().ok()?, count: count.parse().ok()? });
        let part = text.split_once('/').and_then(parse);
        part.filter(|part| (1..=part.count).contains(&part.number))
            .ok_or("expected K/N with K from 1 to N, such as 1/3")
    }
}

impl Part {
    /// Returns this part's cells. Cells with the same faults are dealt to the parts in turn, so a third of the nightly
    /// tier has every set of faults once, and the seed picks its workloads.
    pub fn of(self, mut cells: Vec<Test>, seed: u64) -> Vec<Test> {
        cells.shuffle(&mut StdRng::seed_from_u64(seed));
        cells.sort_by_key(faults);
        cells.into_iter().skip(self.number - 1).step_by(self.count).collect()
    }
}

/// Returns a cell's faults, in a form that does not depend on its workloads.
fn faults(cell: &Test) -> Vec<Fault> {
    Fault::with_stale_routes(cell.nemeses.clone())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::matrix::{Tier, cells};

    #[test]
    fn each_third_has_every_fault_and_together_they_have_every_cell() {
        let all = cells(Tier::Nightly, 1, None);
        let part = |text: &str, seed| text.parse::<Part>().unwrap().of(all.clone(), seed);
        let thirds = ["1/3", "2/3", "3/3"].map(|text| part(text, 7));
        for third in &thirds {
            assert!(third.iter().map(faults).eq(all.iter().map(faults).collect::<BTreeSet<_>>()));
        }
        assert!(all.iter().all(|cell| thirds.iter().any(|third| third.contains(cell))));
        assert_eq!(part("1/3", 7), thirds[0]);
        assert_ne!(part("1/3", 8), thirds[0]);
    }

    #[test]
    fn a_part_outside_the_whole_is_refused() {
        for text in ["", "3", "0/3", "4/3", "1/0", "a/b"] {
            assert!(text.parse::<Part>().is_err(), "{text}");
        }
    }
}
