//! Builds the rows of the table. The methods for a policy key must follow `policy`.

use super::{Argument, Merge, Origin, PolicyKey, QueueKind, QueueKinds, Validation, Value};

pub(super) const fn row(origin: Origin, name: &'static str, value: Value, kinds: QueueKinds) -> Argument {
    Argument {
        name,
        origin,
        value,
        validation: Validation::OnProposal,
        kinds,
        extended_to: None,
        requires: None,
        conflicts_with: None,
        log_format: 0,
        is_header: true,
        effect: "",
        policy: None,
    }
}

/// One of RabbitMQ's arguments that every release has validated.
pub(super) const fn original(name: &'static str, value: Value, kinds: QueueKinds) -> Argument {
    Argument { validation: Validation::OnApply, ..row(Origin::RabbitMq, name, value, kinds) }
}

/// One of Warren's own arguments.
pub(super) const fn extension(
    name: &'static str,
    value: Value,
    kinds: QueueKinds,
    log_format: u32,
) -> Argument {
    Argument { log_format, ..row(Origin::Warren, name, value, kinds) }
}

/// A policy key that changes no queue setting.
pub(super) const fn policy_only(
    name: &'static str,
    label: &'static str,
    value: Value,
    reach: QueueKinds,
) -> Argument {
    let row = row(Origin::PolicyOnly, name, value, reach).policy(label, Merge::First).keeps_prefix();
    Argument { kinds: &[], is_header: false, ..row }
}

impl Argument {
    pub(super) const fn effect(mut self, effect: &'static str) -> Self {
        self.effect = effect;
        self
    }

    pub(super) const fn unchecked(mut self) -> Self {
        self.validation = Validation::Never;
        self
    }

    pub(super) const fn no_header(mut self) -> Self {
        self.is_header = false;
        self
    }

    pub(super) const fn requires(mut self, other: &'static str) -> Self {
        self.requires = Some(other);
        self
    }

    pub(super) const fn conflicts_with(mut self, other: &'static str) -> Self {
        self.conflicts_with = Some(other);
        self
    }

    pub(super) const fn extended_to(mut self, kind: QueueKind) -> Self {
        self.extended_to = Some(kind);
        self
    }

    /// Adds a policy key with the argument's values, queue types and log format, and its name without `x-`.
    pub(super) const fn policy(mut self, label: &'static str, merge: Merge) -> Self {
        self.policy = Some(PolicyKey {
            name: self.name.split_at("x-".len()).1,
            label,
            stored: self.value,
            reach: self.kinds,
            legacy_reach: self.kinds,
            merge,
            wins_on: None,
            operator: None,
            legacy_operator: false,
            log_format: self.log_format,
        });
        self
    }

    pub(super) const fn keeps_prefix(mut self) -> Self {
        if let Some(key) = &mut self.policy {
            key.name = self.name;
        }
        self
    }

    pub(super) const fn stored(mut self, value: Value) -> Self {
        if let Some(key) = &mut self.policy {
            key.stored = value;
        }
        self
    }

    pub(super) const fn reach(mut self, kinds: QueueKinds) -> Self {
        if let Some(key) = &mut self.policy {
            key.reach = kinds;
        }
        self
    }

    pub(super) const fn legacy_reach(mut self, kinds: QueueKinds) -> Self {
        if let Some(key) = &mut self.policy {
            key.legacy_reach = kinds;
        }
        self
    }

    pub(super) const fn wins_on(mut self, kind: QueueKind) -> Self {
        if let Some(key) = &mut self.policy {
            key.wins_on = Some(kind);
        }
        self
    }

    pub(super) const fn operator(mut self, merge: Merge) -> Self {
        if let Some(key) = &mut self.policy {
            key.operator = Some(merge);
            key.legacy_operator = true;
        }
        self
    }

    pub(super) const fn no_legacy_operator(mut self) -> Self {
        if let Some(key) = &mut self.policy {
            key.legacy_operator = false;
        }
        self
    }

    pub(super) const fn key_needs(mut self, log_format: u32) -> Self {
        if let Some(key) = &mut self.policy {
            key.log_format = log_format;
        }
        self
    }
}
