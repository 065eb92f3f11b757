//! The network, the log and the failures of the simulated cluster.

use std::collections::VecDeque;

use warren_proto::session::{HomeFrame, LeaderFrame};
use warren_queue::{HostLeader, Input, Output, SessionKey, read_ranges};
use warren_types::{NodeId, UnixMillis};

use super::{GRACE_MS, HOMES, Home, Link, World};

impl World {
    pub(super) fn connect(&mut self, home: usize) {
        if self.homes[home].link.is_some() {
            return;
        }
        let key = SessionKey(self.number());
        let node = &mut self.homes[home];
        node.link = Some(Link { key, up: VecDeque::new(), down: VecDeque::new(), attached: false });
        node.epoch += 1;
        let mut outputs = Vec::new();
        node.session.connected(node.epoch, &mut outputs);
        self.home_outputs(home, outputs);
    }

    pub(super) fn disconnect(&mut self, home: usize, notified: bool) {
        self.homes[home].session.disconnected();
        if let Some(link) = self.homes[home].link.take()
            && notified
        {
            self.input(Input::SessionLost(link.key));
        }
    }

    pub(super) fn up(&mut self, home: usize, frames: usize) {
        for _ in 0..frames {
            let Some(link) = &mut self.homes[home].link else { return };
            let Some(bytes) = link.up.pop_front() else { return };
            let frame = HomeFrame::decode(bytes).unwrap().0;
            link.attached = true;
            let key = link.key;
            self.homes[home].last_seen_at = self.now;
            self.input(Input::Frame(key, frame));
        }
    }

    pub(super) fn down(&mut self, home: usize, frames: usize) {
        for _ in 0..frames {
            let Some(link) = &mut self.homes[home].link else { return };
            let Some(bytes) = link.down.pop_front() else { return };
            let mut outputs = Vec::new();
            let frame = LeaderFrame::decode(bytes).unwrap().0;
            match &frame {
                LeaderFrame::Deliver { uncommitted: Some(uncommitted), .. } => {
                    self.early += uncommitted.keys.len()
                }
                LeaderFrame::Located { deliveries, .. } => {
                    self.moved += deliveries.iter().filter(|delivery| delivery.moved_to.is_some()).count();
                }
                _ => {}
            }
            self.homes[home].session.on_frame(frame, &mut outputs);
            self.home_outputs(home, outputs);
        }
    }

    /// Commits records and applies them to the store, without notifying the leader yet.
    pub(super) fn commit(&mut self, count: usize) {
        for _ in 0..count {
            let Some(record) = self.in_flight.pop_front() else { return };
            let applied = self.store.apply(record);
            self.applied.push_back(applied);
        }
    }

    pub(super) fn feed(&mut self, count: usize) {
        for _ in 0..count {
            let Some(applied) = self.applied.pop_front() else { return };
            self.input(Input::Applied(vec![applied]));
        }
    }

    pub(super) fn load(&mut self) {
        // Small reads, so that a queue needs several.
        match self.loads.pop_front() {
            Some(Output::Load { queue, after, max_messages, max_bytes }) => {
                let (messages, end) = self.store.load(queue, after, max_messages.min(3), max_bytes);
                self.input(Input::Loaded { queue, messages, end });
            }
            Some(Output::Read { lane, ticket, ranges, max_messages, max_bytes }) => {
                let load =
                    |after, messages, bytes| Ok::<_, ()>(self.store.load(lane, after, messages, bytes));
                let (messages, end) = read_ranges(&ranges, (max_messages.min(3), max_bytes), load).unwrap();
                self.input(Input::Read { lane, ticket, messages, end });
            }
            _ => {}
        }
    }

    pub(super) fn kill_leader(&mut self, commit: usize) {
        for _ in 0..commit {
            if let Some(record) = self.in_flight.pop_front() {
                self.store.apply(record);
            }
        }
        self.in_flight.clear();
        self.applied.clear();
        self.loads.clear();
        let nodes: Vec<NodeId> = self.homes.iter().map(|home| NodeId(home.node)).collect();
        self.leader = HostLeader::open(self.config.clone(), self.store.opening_state(), &nodes, self.now);
        for home in &mut self.homes {
            home.session.disconnected();
            home.link = None;
            home.last_seen_at = self.now;
        }
    }

    /// Restarts a home node, which loses its clients and all unconfirmed publishes.
    pub(super) fn kill_home(&mut self, home: usize, notified: bool) {
        let old = &self.homes[home];
        let (node, incarnation) = (old.node, old.incarnation);
        // The node's clients are gone, and an ack in flight may be lost.
        self.maybe_duplicated.extend(old.touched.iter().cloned());
        self.homes[home] = Home::new(node, incarnation + 1, self.now);
        if notified {
            self.input(Input::NodeDead(NodeId(node)));
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.now = UnixMillis(self.now.0 + ms);
        for home in &mut self.homes {
            let attached = home.link.as_ref().is_some_and(|link| link.attached);
            if !attached && self.now.0 >= home.last_seen_at.0 + GRACE_MS {
                home.stale = true;
                self.maybe_duplicated.extend(home.touched.iter().cloned());
            }
        }
        self.input(Input::Tick);
    }

    /// Stops injecting faults, and runs the cluster long enough for it to recover.
    pub(super) fn heal(&mut self) {
        for round in 0..400 {
            for home in 0..HOMES {
                self.connect(home);
                self.up(home, 1000);
                self.down(home, 1000);
                // The broker's session does this on a timer, for credit that is too little to be sent at once.
                let mut outputs = Vec::new();
                self.homes[home].session.send_credit(&mut outputs);
                self.home_outputs(home, outputs);
            }
            self.commit(1000);
            self.feed(1000);
            while !self.loads.is_empty() {
                self.load();
            }
            if round % 10 == 0 {
                self.wait(500);
            }
        }
    }

    fn input(&mut self, input: Input) {
        let mut outputs = Vec::new();
        self.leader.step(self.now, &self.directory, input, &mut outputs);
        self.leader.flush(self.now, &mut outputs);
        self.leader.check().unwrap();
        for output in outputs {
            match output {
                Output::Record(record) => self.in_flight.push_back(record),
                Output::Send(key, frame) => {
                    let link = self.homes.iter_mut().filter_map(|home| home.link.as_mut());
                    if let Some(link) = link.into_iter().find(|link| link.key == key) {
                        link.down.push_back(frame.encode(&Default::default()));
                    }
                }
                load @ (Output::Load { .. } | Output::Read { .. }) => self.loads.push_back(load),
                Output::DeadLetter(letter) => panic!("{} has no dead-letter exchange", letter.queue),
                Output::Parked { queue, .. } | Output::Erased { queue, .. } => {
                    panic!("{queue} has no history")
                }
                Output::DeliveryLimitDropped { queue, .. } => panic!("{queue} has no delivery limit"),
                Output::FindHead { queue, .. } => panic!("{queue} is not a stream"),
                Output::Purged { queue } => panic!("{queue} has no dead letters"),
                Output::TrimHistory(_) | Output::HistoryDropped { .. } => panic!("no queue has a history"),
                Output::Removed(_) => panic!("no operator removes messages"),
                Output::DeleteQueue { queue } => panic!("{queue} is not auto-delete"),
                Output::Pace { queue, .. } => panic!("{queue} is not in memory only"),
            }
        }
    }
}
