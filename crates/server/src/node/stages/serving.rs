//! Builds the services of the gRPC port.

use std::sync::Arc;

use drover_config::Config;
use drover_datadir::StartRecord;
use drover_kit::socket::Listener;
use tonic_health::server::HealthReporter;

use super::{Disk, Peers, Status};
use crate::grpc::GrpcServer;
use crate::node::member::Member;
use crate::node::{NodeError, Ports, forks, serve};
use crate::planner::PlannerDriver;

/// What answers clients, operators and peers.
pub struct Serving {
    pub grpc: Arc<GrpcServer>,
    pub health: HealthReporter,
    pub member: Arc<Member>,
    pub planner: Arc<PlannerDriver>,
    /// The optional ports.
    pub listeners: Vec<Listener>,
}

impl Serving {
    pub fn new(
        config: &Config,
        record: Option<StartRecord>,
        ports: &Ports,
        disk: &Disk,
        peers: &Peers,
        status: &Status,
    ) -> Result<Self, NodeError> {
        let member = Member::new(&disk.data, record, Arc::clone(&peers.front));
        forks::serve(&peers.pool, &status.nodes, &disk.log);
        let planner = PlannerDriver::new(Arc::clone(&status.nodes), config.job_options(), config.migrator_options());
        let service = Arc::clone(&peers.service);
        let (grpc, health) = serve::server(config, Arc::clone(&planner), service, Arc::clone(&member), &ports.ingress)?;
        let listeners = ports.optional.iter().map(|port| port.listener.clone()).collect();
        Ok(Self { grpc, health, member, planner, listeners })
    }
}
