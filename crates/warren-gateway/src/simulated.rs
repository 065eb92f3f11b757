//! Serves the MQTT and STOMP clients of a simulated node, which connect in memory.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::mpsc;
use warren_broker::Admission;
use warren_config::{GatewayConfig, Protocol};
use warren_rpc::network::Wire;

use crate::service::Services;
use crate::socket::{Capacity, Socket};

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
                let (peer, local, origin) = (address, address, address.ip());
                let socket =
                    Socket { peer, local, origin, tls: None, capacity: Capacity::Available, web: None };
                if broker.admit_connection(&peer) {
                    admission.spawn(services.clone().serve(protocol, Arc::clone(broker), stream, socket));
                }
            }
        });
    }
}
