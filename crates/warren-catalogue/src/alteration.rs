//! Validates an operator's alteration of a queue, and builds its command. Replicas apply the command without
//! validating it again.
//!
//! An argument can be altered if its row in the table of arguments has a policy key, because leaders already apply
//! changes of those to a running queue.

use std::sync::Arc;

use warren_proto::catalogue::{AlterQueue, DeclareQueue, ExchangeKind, OldDeclaration};
use warren_types::queue_arguments::{Argument, PolicyKey};
use warren_types::{
    AMQPValue, AmqpError, DeduplicationScope, FieldTable, NodeId, QueueSpec, ReplyCode, UnixMillis,
};

use crate::arguments::{QUEUE_TYPE, same_value, text, validate_queue_arguments, without};
use crate::deduplication;
use crate::equivalence::same_arguments;
use crate::kinds::{QueueKind, check_new_queue};
use crate::names::{amqp_error, is_hidden, is_internal, queue_resource};
use crate::state::Catalogue;

/// Maximum number of old declarations of one queue.
pub const OLD_DECLARATIONS_MAX: usize = 100;

const MAX_PRIORITY: &str = "x-max-priority";
const OVERFLOW: &str = "x-overflow";

/// The changes that an operator requests. Whatever is in effect already is ignored, so a request can be repeated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Alteration {
    /// The arguments to add or replace. `x-queue-type` converts the queue.
    pub set: FieldTable,
    /// The arguments to remove.
    pub unset: Vec<String>,
    /// Whether to retire all old declarations, including the one that this alteration replaces.
    pub finish: bool,
}

/// The part of a queue's contents that decides whether it can be converted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// The messages that are ready, unacknowledged or delayed.
    pub messages: u64,
    /// The number of priorities by which the ready messages are ordered.
    pub priorities: u64,
}

impl Catalogue {
    /// Validates an alteration, and returns its command. `default_scope` is the deduplication scope that a new
    /// declaration would get. If [`depends_on_backlog`], the command must also pass [`check_backlog`].
    ///
    /// # Errors
    /// Returns 406 with the reason if the alteration is unsafe, or if a new queue could not have the result.
    pub fn plan_alteration(
        &self,
        queue: &QueueSpec,
        alteration: &Alteration,
        default_scope: Option<DeduplicationScope>,
        now: UnixMillis,
    ) -> Result<AlterQueue, AmqpError> {
        let refused = |reason: String| refusal(queue, &reason);
        self.check_alterable(queue).map_err(refused)?;
        let (from, finish) = (FieldTable::clone(&queue.arguments), alteration.finish);
        let mut to = new_arguments(queue, alteration).map_err(refused)?;
        if same_arguments(&from, &to) {
            return Ok(AlterQueue { queue: queue.id, to: from.clone(), from, old: Vec::new(), finish });
        }
        if !deduplication::is_enabled(&from) {
            deduplication::store_default_scope(default_scope, &mut to);
        }
        self.check_consequences(queue, &to).map_err(refused)?;
        check_declaration(queue, &to)?;
        let kept = self.old_declarations(queue.id).iter().filter(|old| !same_arguments(&old.arguments, &to));
        if !finish && kept.count() >= OLD_DECLARATIONS_MAX {
            return Err(refused(format!(
                "it has {OLD_DECLARATIONS_MAX} old declarations, which is the maximum; retire them with --finish"
            )));
        }
        let old = OldDeclaration { arguments: from.clone(), replaced_at: now, last_used_at: None };
        Ok(AlterQueue { queue: queue.id, from, to, old: vec![old], finish })
    }

    fn check_alterable(&self, queue: &QueueSpec) -> Result<(), String> {
        let reason = if is_hidden(&queue.name) || is_internal(&queue.name) {
            "the broker keeps its own state in it"
        } else if queue.exclusive.is_some() {
            "it is exclusive to a connection"
        } else if self.awaits_backlog(queue).is_some() {
            "it is being migrated; finish the migration first"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }

    /// Refuses new arguments that are valid by themselves, but not for this queue.
    fn check_consequences(&self, queue: &QueueSpec, to: &FieldTable) -> Result<(), String> {
        let expires = |arguments: &FieldTable| arguments.inner().get("x-expires").cloned();
        if queue.name.starts_with("mqtt-subscription-") && expires(&queue.arguments) != expires(to) {
            return Err("its x-expires is the expiry interval of an MQTT session".to_owned());
        }
        if (QueueKind::of(&queue.arguments), QueueKind::of(to)) != (QueueKind::Classic, QueueKind::Quorum) {
            return Ok(());
        }
        let dead_letters_overflow = |arguments: &FieldTable| {
            arguments.inner().get(OVERFLOW).and_then(text) == Some("reject-publish-dlx")
        };
        if dead_letters_overflow(to) {
            return Err(format!(
                "a quorum queue treats reject-publish-dlx as drop-head; set {OVERFLOW} to reject-publish or drop-head"
            ));
        }
        let converted = QueueSpec { arguments: Arc::new(to.clone()), ..queue.clone() };
        if dead_letters_overflow(&self.effective_arguments(&converted)) {
            return Err(
                "a policy sets overflow to reject-publish-dlx, which a quorum queue treats as drop-head; \
                        change it to reject-publish or drop-head"
                    .to_owned(),
            );
        }
        let is_local_random = |source: &String| {
            self.exchange(&queue.vhost, source)
                .is_some_and(|exchange| exchange.kind == ExchangeKind::LocalRandom)
        };
        match self.bindings_of_queue(queue.id).map(|binding| binding.source).find(is_local_random) {
            Some(source) => Err(format!(
                "it is bound to the x-local-random exchange '{source}', which needs classic queues"
            )),
            None => Ok(()),
        }
    }
}

/// Whether the queue's messages decide if the command is safe.
#[must_use]
pub fn depends_on_backlog(alter: &AlterQueue) -> bool {
    let (from, to) = (QueueKind::of(&alter.from), QueueKind::of(&alter.to));
    from != to && (from == QueueKind::Quorum || alter.from.contains_key(MAX_PRIORITY))
}

/// Refuses a conversion that would change the priorities of a backlog. Messages that arrive after this check are
/// delivered before those that follow the conversion.
///
/// # Errors
/// Returns 406 with the reason.
pub fn check_backlog(queue: &QueueSpec, alter: &AlterQueue, backlog: Backlog) -> Result<(), AmqpError> {
    let has_own_priorities = alter.from.contains_key(MAX_PRIORITY) || alter.to.contains_key(MAX_PRIORITY);
    let reason = if has_own_priorities && backlog.messages > 0 {
        format!("the priorities of its messages would change, because quorum queues have no {MAX_PRIORITY}")
    } else if backlog.priorities > 1 {
        format!(
            "its ready messages have {} priorities, which a classic queue would ignore",
            backlog.priorities
        )
    } else {
        return Ok(());
    };
    Err(refusal(queue, &format!("{reason}; convert it when it is empty")))
}

fn new_arguments(queue: &QueueSpec, alteration: &Alteration) -> Result<FieldTable, String> {
    let Alteration { set, unset, .. } = alteration;
    let (current, kind) = (&*queue.arguments, new_kind(queue, set)?);
    let is_conversion = kind != QueueKind::of(current);
    // A conversion can also add and remove the arguments that only one of the two types has.
    let may_change = |row: &Argument| {
        let is_in_both = row.kinds.contains(&kind) && row.kinds.contains(&QueueKind::of(current));
        row.policy.is_some() || (is_conversion && !is_in_both)
    };
    let check_change = |name: &str| match Argument::named(name) {
        Some(row) if may_change(row) => Ok(()),
        Some(_) => Err(format!("{name} is fixed when a queue is declared")),
        None => Err(match PolicyKey::named(name).filter(|(row, _)| row.name != name) {
            Some((row, _)) => format!("'{name}' is a policy key; the argument is {}", row.name),
            None => format!("'{name}' is not a queue argument that can be altered"),
        }),
    };
    let mut removed = Vec::new();
    for name in unset {
        if set.contains_key(name) {
            return Err(format!("'{name}' is both set and unset"));
        }
        if current.contains_key(name) || Argument::named(name).is_none() {
            check_change(name)?;
        }
        removed.push(name.as_str());
    }
    let unsupported = Argument::all_in(current).filter(|(row, _)| is_conversion && row.is_refused_by(kind));
    for (row, _) in unsupported {
        // Quorum queues have priorities of their own.
        if row.is_ignored() || row.sets_replicas() || row.name == MAX_PRIORITY {
            removed.push(row.name);
        } else if !removed.contains(&row.name) {
            return Err(format!("{} queues do not support {}; unset it too", kind.as_str(), row.name));
        }
    }
    let mut arguments = without(&removed, current);
    for (name, value) in set.inner().iter().filter(|(name, _)| name.as_str() != QUEUE_TYPE) {
        if !arguments.inner().get(name).is_some_and(|present| same_value(present, value)) {
            check_change(name.as_str())?;
            arguments.insert(name.clone(), value.clone());
        }
    }
    if is_conversion {
        arguments.insert(QUEUE_TYPE.into(), AMQPValue::LongString(kind.as_str().into()));
    }
    Ok(arguments)
}

fn new_kind(queue: &QueueSpec, set: &FieldTable) -> Result<QueueKind, String> {
    let current = QueueKind::of(&queue.arguments);
    let Some(requested) = set.inner().get(QUEUE_TYPE) else { return Ok(current) };
    let reason = match QueueKind::ALL.into_iter().find(|kind| text(requested) == Some(kind.as_str())) {
        Some(kind) if kind == current => return Ok(kind),
        None => "the type must be classic or quorum",
        Some(kind) if kind == QueueKind::Stream || current == QueueKind::Stream => {
            "streams store their messages differently, so no queue can be converted to or from a stream"
        }
        Some(_) if !queue.durable => "a quorum queue must be durable, and durability cannot be altered",
        Some(_) if queue.auto_delete => {
            "a quorum queue cannot be auto-delete, and that flag cannot be altered"
        }
        Some(kind) => return Ok(kind),
    };
    Err(reason.to_owned())
}

/// Checks that a client could declare a new queue with these arguments.
fn check_declaration(queue: &QueueSpec, arguments: &FieldTable) -> Result<(), AmqpError> {
    let declare = DeclareQueue {
        vhost: queue.vhost.to_string(),
        name: queue.name.to_string(),
        durable: queue.durable,
        exclusive: None,
        auto_delete: queue.auto_delete,
        arguments: FieldTable::default(),
        home: NodeId(0),
        slot: Default::default(),
        avoid: Vec::new(),
        user: String::new(),
    };
    check_new_queue(&declare, arguments)?;
    validate_queue_arguments(&queue.vhost, &queue.name, arguments)
}

fn refusal(queue: &QueueSpec, reason: &str) -> AmqpError {
    let resource = queue_resource(&queue.vhost, &queue.name);
    amqp_error(ReplyCode::PreconditionFailed, format!("cannot alter {resource}: {reason}"))
}
