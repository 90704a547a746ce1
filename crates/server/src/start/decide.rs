//! Decides from the state of the nodes in a join list whether to join a cluster or found one.

use std::collections::BTreeSet;
use std::fmt;

use drover_config::Address;
use drover_tls::Dialer;
use drover_types::{ClusterId, Error, Reason, StoreId};

/// A node that belongs to no cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub store: StoreId,
    /// The advertised address.
    pub address: Address,
    /// Sorted and without duplicates.
    pub join: Vec<Address>,
}

#[derive(Debug, Clone)]
pub(super) enum State {
    Member(ClusterId),
    Empty(Candidate),
    /// Why there is no usable response.
    Silent(String),
}

/// The state of the node at one address of a join list.
#[derive(Debug, Clone)]
pub(super) struct Probe {
    pub address: Address,
    /// Reaches the same IP address again.
    pub dialer: Dialer,
    pub state: State,
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.state {
            State::Member(cluster) => write!(f, "{} belongs to cluster {cluster}", self.address),
            State::Empty(_) => write!(f, "{} has no cluster", self.address),
            State::Silent(why) => write!(f, "{} does not respond: {why}", self.address),
        }
    }
}

/// What a waiting node does with `drover init`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum InitStep<'a> {
    Exists(ClusterId),
    Forward(&'a Address),
    Found,
}

pub(super) fn list<T: ToString>(items: &[T]) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(", ")
}

/// Reduces the probes of one name's IP addresses to those of members, or else to a single one.
pub(super) fn relevant(mut probes: Vec<Probe>) -> Vec<Probe> {
    if !clusters(&probes).is_empty() {
        probes.retain(|probe| matches!(probe.state, State::Member(_)));
        return probes;
    }
    let mut empty = Vec::new();
    let mut causes = BTreeSet::new();
    for probe in &probes {
        match &probe.state {
            // Every node must choose the same one, in whichever order it gets the addresses.
            State::Empty(node) => empty.push(((node.address != probe.address, node.store.0), probe)),
            State::Silent(why) => causes.extend([why]),
            State::Member(_) => {}
        }
    }
    vec![match empty.into_iter().min_by_key(|(rank, _)| *rank) {
        Some((_, probe)) => probe.clone(),
        None => Probe { state: State::Silent(list(&Vec::from_iter(causes))), ..probes[0].clone() },
    }]
}

/// The clusters that the probed nodes belong to.
pub(super) fn clusters(probes: &[Probe]) -> BTreeSet<ClusterId> {
    let cluster = |probe: &Probe| match probe.state {
        State::Member(cluster) => Some(cluster),
        State::Empty(_) | State::Silent(_) => None,
    };
    probes.iter().filter_map(cluster).collect()
}

/// The cluster to join, or `None` if a new one may be needed.
///
/// # Errors
/// If the choice is ambiguous, or the expected cluster is absent.
pub(super) fn existing(probes: &[Probe], expected: Option<ClusterId>) -> Result<Option<ClusterId>, String> {
    let found = clusters(probes);
    match expected {
        Some(expected) if found.contains(&expected) => Ok(Some(expected)),
        Some(expected) => Err(format!("no node of the expected cluster {expected} responds ({})", list(probes))),
        None if found.len() > 1 => Err(format!("--join names several clusters ({})", list(probes))),
        None => Ok(found.first().copied()),
    }
}

/// Decides on `drover init`. `probes` has the [`relevant`] entries for each address in `me.join`, in that order.
///
/// # Errors
/// If founding could create a second cluster. Always definite.
pub(super) fn init<'a>(
    me: &Candidate,
    probes: &'a [Probe],
    expected: Option<ClusterId>,
    forwarded: bool,
) -> Result<InitStep<'a>, Error> {
    match existing(probes, expected) {
        Ok(Some(cluster)) => return Ok(InitStep::Exists(cluster)),
        Ok(None) => {}
        Err(why) => return Err(refusal(Reason::WrongCluster, why, "Check --join and --expect-cluster")),
    }
    let other_founder = probes.first().filter(|first| matches!(&first.state, State::Empty(it) if it.store != me.store));
    if let Some(first) = other_founder.filter(|_| !forwarded) {
        return Ok(InitStep::Forward(&first.address));
    }
    let misconfigured = |why: String| {
        refusal(Reason::FailedPrecondition, why, "Give all nodes the same --join, with their advertised addresses")
    };
    for probe in probes {
        // A silent node may hold the data of an existing cluster.
        let State::Empty(other) = &probe.state else {
            return Err(refusal(Reason::Unavailable, probe, "Start every node in --join and retry"));
        };
        let address = &probe.address;
        if other.join != me.join {
            let ours = list(&me.join);
            let theirs = list(&other.join);
            return Err(misconfigured(format!("{} lists [{ours}], but {address} lists [{theirs}]", me.address)));
        }
        // Behind a load-balanced name, each node could take itself for the first.
        if other.address != *address && !address.is_loopback() {
            return Err(misconfigured(format!("the node at {address} advertises {}", other.address)));
        }
    }
    match other_founder {
        Some(first) => Err(misconfigured(format!("the nodes disagree on whether {} is the founder", first.address))),
        None => Ok(InitStep::Found),
    }
}

pub(super) fn refusal(reason: Reason, why: impl fmt::Display, advice: &str) -> Error {
    Error::definite(reason, format!("{why}; no cluster was founded. {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(name: u8) -> Address {
        format!("{}:1", char::from(name)).parse().unwrap()
    }

    fn node(name: u8, join: &[u8]) -> Candidate {
        Candidate {
            store: StoreId([name; 16]),
            address: address(name),
            join: join.iter().copied().map(address).collect(),
        }
    }

    fn probe(address: Address, state: State) -> Probe {
        Probe { address, dialer: Dialer::default(), state }
    }

    #[test]
    fn a_name_stands_for_its_members_or_else_for_the_node_that_advertises_it() {
        let of_b =
            |states: &[State]| relevant(states.iter().map(|state| probe(address(b'b'), state.clone())).collect());
        let states = [
            State::Silent("refused".to_owned()),
            State::Silent("timed out".to_owned()),
            State::Empty(node(b'a', b"")),
            State::Empty(node(b'b', b"")),
            State::Member(ClusterId([1; 16])),
            State::Member(ClusterId([2; 16])),
        ];
        assert_eq!(list(&of_b(&states[..2])), "b:1 does not respond: refused, timed out");
        std::assert_matches!(&of_b(&states[..4])[..], [Probe { state: State::Empty(it), .. }] if *it == node(b'b', b""));
        assert_eq!(existing(&of_b(&states[..5]), None), Ok(Some(ClusterId([1; 16]))));
        assert!(existing(&of_b(&states), None).is_err());
    }

    #[test]
    fn only_the_first_node_founds_and_only_if_all_are_empty_and_agree() {
        let one = ClusterId([1; 16]);
        let two = ClusterId([2; 16]);
        let empty = |name| State::Empty(node(name, b"ab"));
        let silent = || State::Silent("refused".to_owned());
        let first = address(b'a');
        let table = [
            (b'a', [empty(b'a'), empty(b'b')], None, Ok(InitStep::Found)),
            (b'b', [empty(b'a'), empty(b'b')], None, Ok(InitStep::Forward(&first))),
            (b'a', [empty(b'a'), silent()], None, Err(Reason::Unavailable)),
            (b'b', [silent(), empty(b'b')], None, Err(Reason::Unavailable)),
            (b'a', [empty(b'a'), State::Member(one)], None, Ok(InitStep::Exists(one))),
            (b'c', [silent(), State::Member(one)], None, Ok(InitStep::Exists(one))),
            (b'c', [State::Member(one), State::Member(two)], None, Err(Reason::WrongCluster)),
            (b'c', [State::Member(one), State::Member(two)], Some(two), Ok(InitStep::Exists(two))),
            (b'a', [empty(b'a'), empty(b'b')], Some(one), Err(Reason::WrongCluster)),
            (b'a', [empty(b'a'), State::Empty(node(b'b', b"b"))], None, Err(Reason::FailedPrecondition)),
            // The first name is load-balanced, and led back to the caller.
            (b'c', [empty(b'c'), empty(b'b')], None, Err(Reason::FailedPrecondition)),
        ];
        for (name, states, expected, step) in table {
            let me = node(name, b"ab");
            let probes: Vec<_> =
                me.join.iter().cloned().zip(states).map(|(address, state)| probe(address, state)).collect();
            assert_eq!(init(&me, &probes, expected, false).map_err(|error| error.reason), step, "{probes:?}");
        }
    }

    #[test]
    fn two_founders_never_share_a_node_whatever_the_lists() {
        let lists: [&[u8]; 8] = [b"", b"a", b"b", b"c", b"ab", b"ac", b"bc", b"abc"];
        let mut foundings = 0;
        for choice in 0..512 {
            let nodes = [0, 1, 2].map(|n: u8| node(b'a' + n, lists[(choice >> (3 * n)) % 8]));
            let mut taken = BTreeSet::new();
            for me in &nodes {
                let listed = nodes.iter().filter(|other| me.join.contains(&other.address));
                let probes: Vec<_> = listed.map(|it| probe(it.address.clone(), State::Empty(it.clone()))).collect();
                if [false, true].iter().any(|&forwarded| init(me, &probes, None, forwarded) == Ok(InitStep::Found)) {
                    let members: BTreeSet<_> = me.join.iter().chain([&me.address]).collect();
                    assert!(members.into_iter().all(|member| taken.insert(member)), "{nodes:?}");
                    foundings += 1;
                }
            }
        }
        assert!(foundings > 0);
    }
}
