//! A machine with a driver that records its commands, and the encoding of frames.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use warren_types::connection::{Command, Event, SINGLE_CHANNEL, Step};
use warren_types::stream::{StreamCommand, StreamError, StreamEvent, StreamReply, StreamRequest};
use warren_types::{ConnectionId, PublishToken};

use crate::{Endpoint, Machine, Mechanism, Settings};

/// The correlation id of all requests.
pub(super) const ID: &[u8] = &[0, 0, 0, 77];
pub(super) const EMPTY_LIST: &[u8] = &[0; 4];

pub(super) struct Rig {
    pub(super) machine: Machine,
    pub(super) input: BytesMut,
    pub(super) out: BytesMut,
    pub(super) has_capacity: bool,
    pub(super) is_finished: bool,
    pub(super) commands: Vec<StreamCommand>,
    now: Duration,
}

impl Rig {
    pub(super) fn new(settings: Settings) -> Self {
        let endpoint = Endpoint {
            followers: 0,
            host: "node".to_owned(),
            port: 5552,
            properties: vec![("product".to_owned(), "RabbitMQ".to_owned())],
            mechanisms: vec![Mechanism::Plain, Mechanism::AmqPlain],
            accepts_external: false,
        };
        Self {
            machine: Machine::new(settings, endpoint),
            input: BytesMut::new(),
            out: BytesMut::new(),
            has_capacity: true,
            is_finished: false,
            commands: Vec::new(),
            now: Duration::ZERO,
        }
    }

    pub(super) fn open() -> Self {
        Self::open_with(Settings::default(), 0, 0)
    }

    pub(super) fn open_with(settings: Settings, frame_max: u32, heartbeat_s: u32) -> Self {
        let mut rig = Self::new(settings);
        rig.send(&[authenticate("PLAIN", b"\0guest\0secret")]);
        rig.event(Event::Authenticated { user: "guest".to_owned(), result: Ok(()) });
        let tune = frame(20, &[&frame_max.to_be_bytes(), &heartbeat_s.to_be_bytes()]);
        rig.send(&[tune, request(21, &[&string("/")])]);
        rig.event(Event::VhostOpened(Ok(())));
        rig.forget();
        rig
    }

    /// Declares a publisher for the stream `s`.
    pub(super) fn with_publisher(mut self, id: u8, reference: &str) -> Self {
        self.send(&[declare_publisher(id, reference)]);
        self.reply(Ok(StreamReply::Done));
        self.assert_sent(&[response(1, 1, &[])]);
        self.forget();
        self
    }

    pub(super) fn with_subscription(mut self, id: u8, properties: &[(&str, &str)]) -> Self {
        self.send(&[subscribe(id, properties)]);
        self.reply(Ok(StreamReply::Done));
        self.assert_sent(&[response(7, 1, &[])]);
        self.forget();
        self
    }

    fn forget(&mut self) {
        self.out.clear();
        self.commands.clear();
    }

    /// Passes the frames to the machine in one read.
    pub(super) fn send(&mut self, frames: &[Vec<u8>]) {
        self.input.extend_from_slice(&frames.concat());
        self.machine.handle_read(self.now);
        self.poll();
    }

    pub(super) fn poll(&mut self) {
        while !self.is_finished {
            match self.machine.poll(self.now, &mut self.input, &mut self.out, self.has_capacity) {
                None => break,
                Some(Step::Command(StreamCommand::Connection(
                    Command::Log(..) | Command::Backpressure(_),
                ))) => {}
                Some(Step::Command(command)) => self.commands.push(command),
                Some(Step::Finish) => self.is_finished = true,
                Some(step) => panic!("{step:?}"),
            }
        }
    }

    pub(super) fn stream_event(&mut self, event: StreamEvent) {
        self.machine.handle_event(self.now, event, &mut self.out);
        self.poll();
    }

    pub(super) fn event(&mut self, event: Event) {
        self.stream_event(StreamEvent::Connection(event));
    }

    pub(super) fn reply(&mut self, result: Result<StreamReply, StreamError>) {
        self.stream_event(StreamEvent::Reply(result));
    }

    pub(super) fn confirm(&mut self, numbers: &[u64]) {
        self.event(Event::Confirmed(numbers.iter().copied().map(token).collect()));
    }

    /// Advances the time, and stops at each deadline on the way.
    pub(super) fn wait_ms(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        while let Some(deadline) = self.machine.deadline().filter(|at| *at <= end && !self.is_finished) {
            assert!(deadline > self.now, "an expired deadline would make the driver spin");
            self.now = deadline;
            self.machine.handle_timeout(deadline, &mut self.out);
            self.poll();
        }
        self.now = end;
    }

    /// Checks and removes the output.
    #[track_caller]
    pub(super) fn assert_sent(&mut self, frames: &[Vec<u8>]) {
        let sent: Vec<u8> = self
            .machine
            .take_shared_output()
            .filter_map(|part| part.into_memory())
            .flatten()
            .chain(self.out.split())
            .collect();
        assert_eq!(sent, frames.concat());
    }

    /// Checks and removes the commands, each as it is printed.
    #[track_caller]
    pub(super) fn assert_commands(&mut self, expected: &[&str]) {
        assert_eq!(
            self.commands.drain(..).map(|command| format!("{command:?}")).collect::<Vec<_>>(),
            expected
        );
    }

    /// Removes the commands, and returns the requests among them.
    pub(super) fn requests(&mut self) -> Vec<StreamRequest> {
        let request =
            |command| if let StreamCommand::Request(request) = command { Some(*request) } else { None };
        self.commands.drain(..).filter_map(request).collect()
    }

    /// Removes the commands, and returns the chunks among them.
    pub(super) fn chunks(&mut self) -> Vec<Bytes> {
        let body = |command| match command {
            StreamCommand::Connection(Command::Publish(publish)) => Some(publish.message.body),
            _ => None,
        };
        self.commands.drain(..).filter_map(body).collect()
    }
}

pub(super) fn token(number: u64) -> PublishToken {
    PublishToken { connection: ConnectionId(1), channel: SINGLE_CHANNEL, opening: 0, number }
}

pub(super) fn count(count: usize) -> [u8; 4] {
    u32::try_from(count).unwrap().to_be_bytes()
}

pub(super) fn string(text: &str) -> Vec<u8> {
    [&count(text.len())[2..], text.as_bytes()].concat()
}

pub(super) fn list(items: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let items: Vec<_> = items.into_iter().collect();
    [&count(items.len())[..], &items.concat()].concat()
}

pub(super) fn strings(texts: &[&str]) -> Vec<u8> {
    list(texts.iter().copied().map(string))
}

pub(super) fn pairs(pairs: &[(&str, &str)]) -> Vec<u8> {
    list(pairs.iter().map(|(key, value)| [string(key), string(value)].concat()))
}

pub(super) fn versioned_frame(key: u16, version: u16, fields: &[&[u8]]) -> Vec<u8> {
    let fields = fields.concat();
    [&count(fields.len() + 4)[..], &key.to_be_bytes(), &version.to_be_bytes(), &fields].concat()
}

pub(super) fn frame(key: u16, fields: &[&[u8]]) -> Vec<u8> {
    versioned_frame(key, 1, fields)
}

pub(super) fn request(key: u16, fields: &[&[u8]]) -> Vec<u8> {
    frame(key, &[ID, &fields.concat()])
}

pub(super) fn response(key: u16, code: u16, fields: &[&[u8]]) -> Vec<u8> {
    frame(key | 0x8000, &[ID, &code.to_be_bytes(), &fields.concat()])
}

pub(super) fn authenticate(mechanism: &str, data: &[u8]) -> Vec<u8> {
    request(19, &[&string(mechanism), &count(data.len()), data])
}

pub(super) fn declare_publisher(id: u8, reference: &str) -> Vec<u8> {
    request(1, &[&[id], &string(reference), &string("s")])
}

/// Subscribes to `s` from the first offset, with a credit of 10.
pub(super) fn subscribe(id: u8, properties: &[(&str, &str)]) -> Vec<u8> {
    request(7, &[&[id], &string("s"), &[0, 1, 0, 10], &pairs(properties)])
}

pub(super) fn message(id: u64, body: &[u8]) -> Vec<u8> {
    [&id.to_be_bytes()[..], &count(body.len()), body].concat()
}

pub(super) fn publish(publisher: u8, ids: &[u64]) -> Vec<u8> {
    frame(2, &[&[publisher], &list(ids.iter().map(|id| message(*id, b"body")))])
}

pub(super) fn confirms(publisher: u8, ids: &[u64]) -> Vec<u8> {
    frame(3, &[&[publisher], &list(ids.iter().map(|id| id.to_be_bytes().to_vec()))])
}

pub(super) fn errors(publisher: u8, ids: &[u64], code: u8) -> Vec<u8> {
    frame(4, &[&[publisher], &list(ids.iter().map(|id| [&id.to_be_bytes()[..], &[0, code]].concat()))])
}
