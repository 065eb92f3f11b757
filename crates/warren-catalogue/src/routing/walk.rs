//! Follows bindings between exchanges and alternate exchanges, visiting each exchange once.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use warren_proto::catalogue::ExchangeKind;
use warren_types::{AmqpError, FieldTable};

use super::recent_history;
use super::{RouteInput, RouteSet, Router};
use crate::binding_key::Target;
use crate::names::{amqp_error, exchange_resource, no_exchange, no_vhost};
use crate::state::Catalogue;
use crate::topology::Vhost;

impl Catalogue {
    /// Finds the queues that a message published to `exchange` is routed to, replacing the contents of `out`.
    ///
    /// It follows exchange-to-exchange bindings and visits each exchange once, so cycles are harmless. An
    /// exchange without a matching binding passes the message to its alternate exchange. The default exchange
    /// finds queues by name. Queues behind a delayed-message exchange are marked as delayed, unless the
    /// message also reaches them by another route.
    ///
    /// The cost is one lookup for `direct`, about one per word for `topic`, and one match per binding for
    /// `headers`.
    ///
    /// # Errors
    /// Returns a 404 error if the exchange does not exist, or a 530 error if the virtual host does not exist.
    pub fn route(
        &self,
        vhost: &str,
        exchange: &str,
        message: RouteInput<'_>,
        out: &mut RouteSet,
    ) -> Result<(), AmqpError> {
        self.walk(vhost, exchange, message, out, None)
    }

    /// Like [`Self::route`], but also appends each step to `steps`.
    pub(super) fn walk(
        &self,
        vhost: &str,
        exchange: &str,
        message: RouteInput<'_>,
        out: &mut RouteSet,
        steps: Option<&mut Vec<Step>>,
    ) -> Result<(), AmqpError> {
        out.clear();
        let vhost_state = self.vhosts.get(vhost).ok_or_else(|| no_vhost(vhost))?;
        let (name, _) =
            vhost_state.exchanges.get_key_value(exchange).ok_or_else(|| no_exchange(vhost, exchange))?;
        let mut walk = Walk {
            vhost: vhost_state,
            message,
            headers: OnceCell::new(),
            seen: BTreeSet::new(),
            next: Vec::new(),
            delayed: Vec::new(),
            in_delayed_phase: false,
            has_revisited: false,
            out,
            steps,
        };
        walk.visit(name);
        walk.drain();
        if !walk.delayed.is_empty() {
            let immediate = std::mem::take(walk.out);
            walk.in_delayed_phase = true;
            while let Some(name) = walk.delayed.pop() {
                walk.follow_delayed(name, !immediate.is_empty());
            }
            walk.out.mark_delayed(immediate);
        }
        walk.out.is_indirect = walk.seen.len() > 1;
        out.finish();
        Ok(())
    }

    /// Checks that clients may publish to the exchange.
    ///
    /// # Errors
    /// Returns a 404 error if the exchange does not exist, or a 403 error if it is internal (`cannot publish
    /// to internal exchange 'x' in vhost '/'`).
    pub fn check_publishable(&self, vhost: &str, exchange: &str) -> Result<(), AmqpError> {
        let record = self.exchange(vhost, exchange).ok_or_else(|| no_exchange(vhost, exchange))?;
        if record.internal {
            return Err(amqp_error(
                warren_types::ReplyCode::AccessRefused,
                format!("cannot publish to internal {}", exchange_resource(vhost, exchange)),
            ));
        }
        Ok(())
    }
}

/// One hop of a route.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) source: Arc<str>,
    pub(super) target: Target,
    /// Whether the target is the source's alternate exchange.
    pub(super) is_alternate: bool,
}

struct Walk<'a, 'out> {
    vhost: &'a Vhost,
    message: RouteInput<'a>,
    headers: OnceCell<FieldTable>,
    /// The exchanges visited so far, except for the default exchange, which no binding leads to.
    seen: BTreeSet<&'a str>,
    next: Vec<&'a Arc<str>>,
    /// The delayed-message exchanges found so far. They are visited after all other routes have been
    /// followed.
    delayed: Vec<&'a Arc<str>>,
    /// Whether the delayed-message exchanges are being visited.
    in_delayed_phase: bool,
    /// Whether a route has led to an exchange that was visited before.
    has_revisited: bool,
    out: &'out mut RouteSet,
    /// Collects the steps, if the caller wants them.
    steps: Option<&'out mut Vec<Step>>,
}

impl<'a> Walk<'a, '_> {
    fn drain(&mut self) {
        while let Some(name) = self.next.pop() {
            self.visit(name);
        }
    }

    /// Follows the routes behind a delayed-message exchange, and adds its holding queue if they lead to no queue.
    fn follow_delayed(&mut self, name: &'a Arc<str>, has_immediate: bool) {
        if self.seen.contains(&**name) {
            return;
        }
        let found = |out: &RouteSet| out.queues.len() + out.histories.len();
        let before = found(self.out);
        self.has_revisited = false;
        self.visit(name);
        self.drain();
        // The queues that another route has reached may be behind this exchange too, and must not get a second copy.
        let may_share = self.has_revisited && (has_immediate || before > 0);
        if found(self.out) == before
            && !may_share
            && let Some(queue) =
                self.vhost.exchanges.get(name).and_then(|exchange| exchange.own_queue.as_ref())
        {
            self.out.holding.push((queue.host, queue.id));
            // Only a message with a delay is held.
            self.out.is_message_dependent = true;
        }
    }

    fn visit(&mut self, name: &'a Arc<str>) {
        if name.is_empty() {
            self.visit_default();
            return;
        }
        let Some(exchange) = self.vhost.exchanges.get(name) else { return };
        if !self.in_delayed_phase && exchange.record.kind == ExchangeKind::DelayedMessage {
            self.delayed.push(name);
            return;
        }
        if !self.seen.insert(name) {
            self.has_revisited = true;
            return;
        }
        let (vhost, message) = (self.vhost, self.message);
        let mut matched = false;
        let (out, next, steps) = (&mut *self.out, &mut self.next, &mut self.steps);
        let headers_of = || self.headers.get_or_init(|| (message.headers)().unwrap_or_default());
        let is_local = |target: &Target| match target {
            Target::Queue(queue) => vhost.queues.get(queue).is_some_and(|spec| (message.is_local)(spec.host)),
            Target::Exchange(_) => false,
        };
        let mut is_message_dependent = false;
        let mut found = |target: &'a Target| {
            matched = true;
            if let Some(steps) = steps {
                steps.push(Step { source: Arc::clone(name), target: target.clone(), is_alternate: false });
            }
            match target {
                Target::Queue(queue) => {
                    if let Some(spec) = vhost.queues.get(queue) {
                        out.push(spec.host, *queue);
                    }
                }
                Target::Exchange(name) => next.push(name),
            }
        };
        match &exchange.router {
            Router::Direct(direct) => {
                message.routing_keys.iter().for_each(|key| direct.visit(key, &mut found));
            }
            Router::Fanout(fanout) => fanout.visit(&mut found),
            Router::Topic(topic) => {
                message.routing_keys.iter().for_each(|key| topic.visit(key, &mut found));
            }
            Router::Headers(headers) => {
                if !headers.is_empty() {
                    is_message_dependent = true;
                    headers.visit(headers_of(), &mut found);
                }
            }
            Router::Hash(hash) => {
                is_message_dependent = hash.is_message_dependent();
                hash.pick(message, headers_of).into_iter().for_each(&mut found);
            }
            Router::Random(choice) => {
                is_message_dependent = true;
                choice.pick((message.random)()).into_iter().for_each(&mut found);
            }
            Router::LocalRandom(choice) => {
                is_message_dependent = true;
                choice.pick_where((message.random)(), is_local).into_iter().for_each(&mut found);
            }
        }
        if let Some(history) =
            exchange.own_queue.as_ref().filter(|_| exchange.record.kind == ExchangeKind::RecentHistory)
        {
            is_message_dependent = true;
            if recent_history::should_store(headers_of()) {
                out.histories.push((history.host, history.id));
            }
        }
        self.out.is_message_dependent |= is_message_dependent;
        if !matched && let Some(alternate) = &exchange.alternate {
            if let Some(steps) = &mut self.steps {
                let target = Target::Exchange(Arc::clone(alternate));
                steps.push(Step { source: Arc::clone(name), target, is_alternate: true });
            }
            self.next.push(alternate);
        }
    }

    // The default exchange treats every routing key as a queue name.
    fn visit_default(&mut self) {
        for key in self.message.routing_keys {
            if let Some(queue) = self.vhost.queue(key) {
                if let Some(steps) = &mut self.steps {
                    let target = Target::Queue(queue.id);
                    steps.push(Step { source: Arc::from(""), target, is_alternate: false });
                }
                self.out.push(queue.host, queue.id);
            }
        }
    }
}
