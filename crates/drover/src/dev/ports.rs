//! The flags of `drover dev` that turn on the optional ports.

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};
use drover_config::{PORTS, PortSpec};
use drover_types::NodeId;

use super::plan::Plan;
use crate::cli::UsageError;

/// The ports that are on, each with its number on node 1.
#[derive(Debug, Default)]
pub struct ProtocolPorts(Vec<(&'static PortSpec, u16)>);

impl ProtocolPorts {
    /// The listen settings of a node.
    pub fn settings(&self, plan: &Plan, id: NodeId) -> Result<Vec<(&'static str, String)>, UsageError> {
        let mut settings = Vec::new();
        for (index, &(port, first)) in self.0.iter().enumerate() {
            let flag = format!("--{}", port.name);
            let nodes = plan.nodes;
            if let Some((other, _)) = self.0[..index].iter().find(|(_, other)| u64::from(other.abs_diff(first)) < nodes)
            {
                let other = other.name;
                return Err(UsageError(format!("--{other} and {flag} overlap; choose ports at least {nodes} apart")));
            }
            settings.push((port.setting, plan.protocol_address(&flag, first, id)?));
        }
        Ok(settings)
    }
}

impl Args for ProtocolPorts {
    fn augment_args(command: Command) -> Command {
        command.args(PORTS.iter().map(|&PortSpec { name, clients, usual_port, .. }| {
            let help = format!(
                "Serve {clients} clients, node N on this port plus N - 1 [default: {usual_port}]. Give it on every start"
            );
            let flag = Arg::new(name).long(name).help(help).value_name("PORT").value_parser(value_parser!(u16));
            flag.num_args(0..=1).default_missing_value(usual_port)
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ProtocolPorts {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(PORTS.iter().filter_map(|port| Some((port, *matches.get_one(port.name)?))).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|ports| *self = ports)
    }
}
