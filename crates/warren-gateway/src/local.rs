//! In-process clients. Shovels, federation and the admin socket use them to reach this cluster without a listener.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::io::DuplexStream;
use warren_broker::auth::ClientAddress;
use warren_broker::client::Peer;
use warren_broker::interfaces::{Connect, LocalClients};
use warren_broker::{Admission, Broker, Principal};

use crate::amqp;
use crate::mqtt::{self, RetainedImport};
use crate::socket::{Capacity, Socket};

/// The buffer size in each direction.
const BUFFER_BYTES: usize = 256 * 1024;

/// Opens in-memory AMQP connections to this node.
pub(crate) struct LocalGateway {
    pub(crate) settings: Arc<amqp::Settings>,
    pub(crate) mqtt: Arc<mqtt::Settings>,
    pub(crate) admission: Admission,
}

#[async_trait::async_trait]
impl LocalClients for LocalGateway {
    fn broker(&self) -> &Arc<Broker> {
        &self.admission.broker
    }

    async fn copy_retained(
        &self,
        vhost: &str,
        connect: Connect<'_>,
        login: [&str; 2],
        filters: &[String],
    ) -> Result<usize, String> {
        RetainedImport::new(&self.mqtt, self.broker(), vhost).copy(connect, login, filters).await
    }

    fn connect(&self, user: Principal, from: ClientAddress, vhost: &str, name: &str) -> DuplexStream {
        self.open(Some(user), from, Some(vhost), name)
    }

    fn connect_command(&self, operator: Option<Principal>, name: &str) -> DuplexStream {
        self.open(operator, ClientAddress::LOCAL, None, name)
    }
}

impl LocalGateway {
    fn open(
        &self,
        user: Option<Principal>,
        origin: ClientAddress,
        link_vhost: Option<&str>,
        name: &str,
    ) -> DuplexStream {
        let (ours, theirs) = tokio::io::duplex(BUFFER_BYTES);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let socket = Socket {
            peer: address,
            local: address,
            origin,
            tls: None,
            capacity: Capacity::Available,
            web: None,
        };
        let (settings, broker) = (Arc::clone(&self.settings), Arc::clone(self.broker()));
        let anonymous = settings.describe(&socket);
        let is_local = user.is_some();
        let peer = Peer {
            name: name.to_owned(),
            certified_user: user.as_ref().map_or(anonymous.certified_user, |user| Ok(user.name().to_owned())),
            local_user: user,
            link_vhost: link_vhost.map(str::to_owned),
            ..anonymous
        };
        if broker.admit_connection(&name) {
            self.admission.spawn(amqp::serve_peer(settings, broker, ours, peer, is_local));
        }
        theirs
    }
}
