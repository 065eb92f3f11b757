//! Logs a client in, and registers its connection for listings.

use std::sync::Arc;

use futures_util::stream::FuturesUnordered;
use warren_broker::audit::Protocol;
use warren_broker::client::{AccessWatch, Mode};
use warren_broker::{Broker, Client};
use warren_mqtt::connection::Failure;
use warren_mqtt::{Connect, Version};
use warren_types::table::ShortString;
use warren_types::{AMQPValue, FieldTable};

use super::LoggedIn;
use crate::mqtt::login;
use crate::mqtt::settings::Settings;

use crate::socket::Socket;

pub(super) async fn log_in(
    settings: Arc<Settings>,
    broker: Arc<Broker>,
    socket: Arc<Socket>,
    connect: Box<Connect>,
) -> Result<Box<LoggedIn>, Failure> {
    let (login, vhost) = login::read(&connect, &socket, &settings, &broker)
        .map_err(|(reason, text)| Failure::new(reason, text))?;
    let mut channel =
        Client::connect(&broker, socket.describe(Protocol::Mqtt, Mode::Sequential, settings.login_from));
    let has_assigned_id = connect.client_id.is_empty();
    let id: Arc<str> =
        if has_assigned_id { broker.unique_name().into() } else { connect.client_id.as_str().into() };
    channel.identify(&id);
    if let Err(error) = channel.open(login, &vhost).await {
        let (reason, text) = login::login_failure(&error, &broker, &vhost);
        channel.close().await;
        return Err(Failure::new(reason, text));
    }
    broker.prepare_claim().await;
    describe(&mut channel, &connect, &id, &socket);
    let (store, tasks) = (settings.stores.for_vhost(&broker, &vhost), FuturesUnordered::new());
    Ok(Box::new(LoggedIn {
        channel,
        store,
        id,
        has_assigned_id,
        will: None,
        is_aborted: Arc::default(),
        claimed_at: 0,
        may_overlap: Arc::default(),
        admission: None,
        access: AccessWatch::default(),
        tasks,
        channel_events: Vec::new(),
        change: None,
        blocked_actions: Some(Vec::new()),
        awaited_changes: Vec::new(),
    }))
}

/// Sets the protocol name and client properties that listings show for the connection, in RabbitMQ's format.
fn describe(channel: &mut Client, connect: &Connect, id: &str, socket: &Socket) {
    let (version, counted) = match connect.version {
        Version::V3_1 => ("3-1", "mqtt310"),
        Version::V3_1_1 => ("3-1-1", "mqtt311"),
        Version::V5 => ("5-0", "mqtt50"),
    };
    let carrier = if socket.web.is_some() { "Web " } else { "" };
    channel.set_protocol(format!("{carrier}MQTT {version}"), counted);
    let mut properties = FieldTable::default();
    properties.insert("client_id".into(), AMQPValue::LongString(id.into()));
    if !connect.properties.user.is_empty() {
        let mut user = FieldTable::default();
        for (name, value) in &connect.properties.user {
            if let Ok(name) = ShortString::try_new(name.as_str()) {
                user.insert(name, AMQPValue::LongString(value.as_str().into()));
            }
        }
        properties.insert("user_property".into(), AMQPValue::FieldTable(user));
    }
    channel.update_info(|info| {
        info.mechanism = String::from("none");
        info.heartbeat_s = connect.keep_alive_s;
        info.client_properties = properties;
    });
    channel.report_opened();
}
