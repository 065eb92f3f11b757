//! Serves the MQTT and STOMP clients of a simulated node, which connect in memory.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::mpsc;
use warren_broker::Admission;
use warren_broker::interfaces::LocalClients;
use warren_config::{GatewayConfig, Protocol};
use warren_rpc::network::Wire;

use crate::local::LocalGateway;
use crate::service::Services;
use crate::socket::{Capacity, Socket};

/// Returns the entry point for the links of a simulated node.
#[must_use]
pub fn simulated_local_clients(config: &GatewayConfig, admission: Admission) -> Arc<dyn LocalClients> {
    let services = Services::new(config, admission.broker.config());
    Arc::new(LocalGateway {
        settings: Arc::clone(services.amqp()),
        mqtt: Arc::clone(services.mqtt()),
        admission,
    })
}

/// Starts the protocols' background tasks, and serves each port's connections with its protocol.
pub fn serve_simulated_protocols(
    config: &GatewayConfig,
    admission: &Admission,
    ports: impl IntoIterator<Item = (Protocol, mpsc::Receiver<Box<dyn Wire>>)>,
) {
    let services = Services::new(config, admission.broker.config());
    services.start(&admission.broker);
    for (protocol, mut clients) in ports {
        let (services, admission) = (services.clone(), admission.clone());
        admission.connections.clone().spawn(async move {
            let Admission { broker, closing, .. } = &admission;
            let address = SocketAddr::from(([127, 0, 0, 1], 0));
            while let Some(Some(stream)) = closing.run_until_cancelled(clients.recv()).await {
                let (peer, local, origin) = (address, address, address.ip().into());
                let socket =
                    Socket { peer, local, origin, tls: None, capacity: Capacity::Available, web: None };
                if broker.admit_connection(&peer) {
                    admission.spawn(services.clone().serve(protocol, Arc::clone(broker), stream, socket));
                }
            }
        });
    }
}
