//! Copies another broker's retained messages for a migration. They are stored without being published, because
//! subscribers have already received them on the other broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout_at};
use warren_api::migrate::RETAINED_IMPORT_CLIENT;
use warren_broker::Broker;
use warren_broker::interfaces::Connect;
use warren_message::Properties;
use warren_mqtt::retained_reader::RetainedReader;
use warren_mqtt::{Outbound, Publish, Received, Sender, Version};
use warren_types::Message;

use super::retained::RetainedStore;
use super::settings::Settings;
use crate::driver::wall_clock;

/// The time without a retained message after which the broker is assumed to have sent them all.
const QUIET_PERIOD: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const READ_BUFFER_BYTES: usize = 64 * 1024;
const STORE_BATCH: usize = 256;

/// A copy of one virtual host's retained messages.
pub(crate) struct RetainedImport {
    settings: Arc<Settings>,
    store: RetainedStore,
}

impl RetainedImport {
    pub(crate) fn new(settings: &Arc<Settings>, broker: &Arc<Broker>, vhost: &str) -> Self {
        Self {
            settings: Arc::clone(settings),
            store: settings.stores.for_vhost(broker, vhost).retained.clone(),
        }
    }

    pub(crate) async fn copy(
        &self,
        connect: Connect<'_>,
        [user, password]: [&str; 2],
        filters: &[String],
    ) -> Result<usize, String> {
        let login = [RETAINED_IMPORT_CLIENT, user, password];
        let mut reader = RetainedReader::new(Version::V5, login, filters);
        let mut read = self.read(connect().await?, &mut reader).await;
        // RabbitMQ supports MQTT 5 since 3.13.
        if read.is_err() && reader.pending_filters() == filters.len() {
            reader = RetainedReader::new(Version::V3_1_1, login, filters);
            read = self.read(connect().await?, &mut reader).await;
        }
        let messages = read?;
        let count = messages.len();
        self.merge(messages, filters).await.map(|()| count)
    }

    async fn read(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        reader: &mut RetainedReader<'_>,
    ) -> Result<BTreeMap<Bytes, Message>, String> {
        let (machine, limits) = (&self.settings.machine, &self.settings.config);
        let sender = Sender::new(Some(RETAINED_IMPORT_CLIENT), machine.exchange.clone(), machine.sparkplug);
        let (mut input, mut messages, mut bytes) = (BytesMut::new(), BTreeMap::new(), 0);
        let mut progress_at = Instant::now();
        loop {
            let (pending, buffered) = (reader.pending_filters(), input.len());
            let may_be_complete = pending == 0 && buffered == 0;
            let deadline = if pending == 0 && buffered > 0 {
                Instant::now() + RESPONSE_TIMEOUT
            } else {
                progress_at + if may_be_complete { QUIET_PERIOD } else { RESPONSE_TIMEOUT }
            };
            if may_be_complete && Instant::now() >= deadline {
                break;
            }
            input.reserve(READ_BUFFER_BYTES);
            let exchanging = async {
                stream.write_all_buf(&mut reader.output).await?;
                stream.flush().await?;
                stream.read_buf(&mut input).await
            };
            match timeout_at(deadline, exchanging).await {
                Ok(Ok(0)) => return Err("the broker closed the MQTT connection".to_owned()),
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(error.to_string()),
                Err(_) if may_be_complete => break,
                Err(_) => return Err("the MQTT connection timed out".to_owned()),
            }
            while let Some(publish) = reader.next_message(&mut input).map_err(|error| error.to_string())? {
                let Publish { topic, qos, properties, payload, .. } = &publish;
                let outbound =
                    Outbound { topic, qos: *qos, retain: true, properties: properties.as_deref(), payload };
                let invalid = |_| format!("invalid topic '{}'", topic.as_str());
                messages
                    .insert(topic.bytes().clone(), sender.message(outbound, wall_clock()).map_err(invalid)?);
                (bytes, progress_at) = (bytes + payload.len(), Instant::now());
            }
            if messages.len() > limits.retained_max || bytes > limits.retained_max_bytes {
                return Err("the messages exceed mqtt_retained_max or mqtt_retained_max_bytes".to_owned());
            }
            if reader.pending_filters() < pending {
                progress_at = Instant::now();
            }
        }
        reader.disconnect();
        drop(tokio::time::timeout(QUIET_PERIOD, stream.write_all_buf(&mut reader.output)).await);
        Ok(messages)
    }

    async fn merge(&self, mut copies: BTreeMap<Bytes, Message>, filters: &[String]) -> Result<(), String> {
        let local = self.store.matching(filters.to_vec()).await.map_err(|error| error.text)?;
        let clears = self.store.clears().await.map_err(|error| error.text)?;
        let mut kept = BTreeSet::new();
        for message in local.iter().chain(&clears).flatten().filter_map(Weak::upgrade) {
            let topic =
                Received::new(&message, Version::V3_1_1, self.settings.machine.sparkplug, wall_clock()).topic;
            if Properties::new(&message.properties).app_id() == Some(RETAINED_IMPORT_CLIENT) {
                // A message without a body clears its topic.
                copies.entry(topic).or_insert_with(|| Message { body: Bytes::new(), ..(*message).clone() });
            } else {
                kept.insert(topic);
            }
        }
        copies.retain(|topic, _| !kept.contains(topic));
        for batch in Vec::from_iter(copies.into_values()).chunks(STORE_BATCH) {
            for result in self.store.put(batch.to_vec()).await {
                result.map_err(|failure| failure.text)?;
            }
        }
        Ok(())
    }
}
