//! Tests of the pump against a destination that closes its channel at one message, and drops its pending confirms.

use std::collections::VecDeque;

use serde_json::Map;
use warren_types::ShortStr;

use super::*;
use crate::status::Kind;

const MESSAGES: u8 = 100;
const ATTEMPTS: usize = 20;

/// One connection to a broker. A message's body is its number.
#[derive(Default)]
struct Broker {
    events: VecDeque<Event>,
    acked: u64,
    /// The message at which the broker closes the channel.
    poison: u8,
    received: Vec<u8>,
    /// The number of messages that are confirmed at once.
    batch: usize,
    confirmed: usize,
}

impl Broker {
    fn delivering(numbers: impl Iterator<Item = u8>) -> Self {
        let deliveries = numbers.zip(1..).map(|(number, tag)| {
            let message = Message { body: vec![number].into(), ..Message::default() };
            let consumer_tag = ShortStr::default();
            Event::Delivered(Delivery { channel: 1, consumer_tag, tag, redelivered: false, message })
        });
        Self { events: deliveries.collect(), ..Self::default() }
    }
}

impl LinkEnd for Broker {
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        Ok(self.events.pop_front())
    }

    async fn wait(&mut self, _reads: bool) -> Result<(), ClientError> {
        if self.received.contains(&self.poison) {
            return Err(ClientError::Channel { code: 406, text: "too large".to_owned() });
        }
        if self.confirmed == self.received.len() {
            std::future::pending::<()>().await;
        }
        self.confirmed = self.received.len().min(self.confirmed + self.batch);
        self.events.push_back(Event::Confirmed { channel: 1, number: self.confirmed as u64, multiple: true });
        Ok(())
    }

    fn backlog(&self) -> usize {
        0
    }

    fn publish(&mut self, message: &Message) -> u64 {
        self.received.extend(&message.body);
        self.received.len() as u64
    }

    fn ack(&mut self, tag: u64, multiple: bool) {
        assert!(multiple);
        self.acked = tag;
    }

    async fn requeue(&mut self) -> Result<(), ClientError> {
        Ok(())
    }
}

struct PassThroughRules;

impl Rules<Broker> for PassThroughRules {
    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        Some(delivery.message.clone())
    }

    async fn poll(&mut self, _: &mut Broker, _: bool) -> Result<Control, ClientError> {
        Ok(Control::Continue)
    }
}

/// Returns the source's oldest message after all attempts, and the messages that the destination has stored.
async fn reconnect_repeatedly(poison: u8, batch: usize) -> (u8, Vec<u8>) {
    let (_sender, changes) = watch::channel(0);
    let (stop, deleted) = Default::default();
    let lease = Arc::new(Lease::for_test());
    let mut context = LinkContext { stop, changes, lease, deleted, starts_slowly: false };
    let status = Status::new(Kind::Shovel, Map::new());
    let (mut oldest, mut stored) = (0, Vec::new());
    for _ in 0..ATTEMPTS {
        let mut source = Broker::delivering(oldest..MESSAGES);
        let mut destination = Broker { poison, batch, ..Broker::default() };
        let ends = (&mut source, &mut destination);
        let exit = run(ends, AckMode::OnConfirm, &mut PassThroughRules, &status, &mut context).await;
        assert!(matches!(exit, Exit::Failed(Side::Destination, _)), "{exit:?}");
        oldest += u8::try_from(source.acked).unwrap();
        stored.extend(destination.received.iter().take_while(|number| **number != poison));
    }
    (oldest, stored)
}

#[tokio::test(start_paused = true)]
async fn a_link_stops_at_a_poison_message_with_a_bounded_number_of_duplicates() {
    for poison in 0..MESSAGES {
        for batch in [1, 3, usize::from(MESSAGES)] {
            let (oldest, stored) = reconnect_repeatedly(poison, batch).await;
            let case = format!("poison {poison}, batch {batch}: {stored:?}");
            assert_eq!(oldest, poison, "{case}");
            assert!((0..poison).all(|number| stored.contains(&number)), "{case}");
            assert!(stored.len() <= 3 * usize::from(poison), "{case}");
        }
    }
}
