//! The network used without root: all nodes run on loopback, each behind a proxy.

use anyhow::{Context, Result};
use drover_testkit::cluster::Port;
use drover_testkit::net::Proxies;

use super::Addresses;

#[derive(Debug)]
pub struct Loopback {
    pub proxies: Proxies,
    /// The listen, advertised, admin and protocol port of each node.
    ports: Vec<[Port; 4]>,
}

impl Loopback {
    pub fn new(nodes: u64) -> Result<Self> {
        let mut network = Self { proxies: Proxies::default(), ports: Vec::new() };
        for node in 1..=nodes {
            network.ports.push([Port::take()?, Port::take()?, Port::take()?, Port::take()?]);
            let Addresses { listen, advertise, .. } = network.addresses(node);
            network.proxies.serve(node, &advertise, listen).context("starting a proxy")?;
        }
        Ok(network)
    }

    pub fn addresses(&self, node: u64) -> Addresses {
        let index = usize::try_from(node - 1).expect("node numbers are small");
        let [listen, advertise, admin, protocol] = self.ports[index].each_ref().map(Port::address);
        Addresses { listen, advertise, admin, protocol }
    }
}
