//! Gives the destinations of a consistent hash exchange the weights that a document lists.
//!
//! As in RabbitMQ, only a destination's first binding sets its weight, and removing any of its bindings takes it out
//! of the ring. Adding the new binding and pruning the old one would therefore leave it without messages.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use warren_api::SettingChange;
use warren_broker::admin::{BindingInfo, Destination, ExchangeInfo, Hashing};

use super::objects::{self, Identity, binding_key};
use super::{Changes, Mode};
use crate::api::ApiRequest;
use crate::api::definitions::Step;
use crate::api::definitions::hashing::{CONSISTENT, routes_as};
use crate::error::ApiError;

/// A destination that leaves a ring and enters it again.
pub(super) struct Reweighing {
    exchange: ExchangeInfo,
    /// The destination's bindings that are pruned.
    pruned: Vec<BindingInfo>,
    /// The binding with the new weight.
    binding: BindingInfo,
}

/// Bindings by their destination's name, and whether it is a queue.
type ByDestination<'a> = BTreeMap<(&'a str, bool), Vec<&'a BindingInfo>>;

impl ApiRequest<'_> {
    /// Adds the weights that differ to the changes, whose removals must be complete.
    pub(super) fn compare_weights(
        &self,
        steps: &[Step],
        scope: Option<&str>,
        mode: Mode,
        changes: &mut Changes,
    ) {
        for exchange in self.admin.exchanges(scope).iter().filter(|exchange| routes_as(exchange, CONSISTENT))
        {
            let Some(Hashing::RabbitMq { ring }) = &exchange.hashing else { continue };
            let is_own = |one: &BindingInfo| one.vhost == exchange.vhost && one.source == exchange.name;
            let listed = active_bindings(steps, is_own);
            let existing = self.admin.reader().bindings_from(&exchange.vhost, &exchange.name);
            let removals: Vec<_> =
                changes.removals.bindings.iter().filter(|one| is_own(one)).cloned().collect();
            let (existing, removals) = (by_destination(existing.iter()), by_destination(removals.iter()));
            let weights: BTreeMap<(&str, bool), u64> = (ring.iter())
                .map(|(destination, weight)| match destination {
                    Destination::Queue(name) => ((name.as_str(), true), *weight),
                    Destination::Exchange(name) => ((name.as_str(), false), *weight),
                })
                .collect();
            for (end, bindings) in &listed {
                let current = weights.get(end).copied();
                let unchanged = bindings.iter().find(|one| weight(one) == current);
                let (Some(stored), Some(&wanted)) = (existing.get(end), unchanged.or(bindings.first()))
                else {
                    continue;
                };
                let pruned: Vec<_> = removals.get(end).into_iter().flatten().copied().cloned().collect();
                if unchanged.is_some() && pruned.is_empty() {
                    continue;
                }
                let label = format!("weight of '{}' in exchange '{}'", end.0, exchange.name);
                let identity = Identity::labelled("binding", Some(&exchange.vhost), end.0, label);
                if mode == Mode::Import {
                    changes.warnings.push(format!("an import does not change the {}", identity.description));
                    continue;
                }
                let place = format!("exchange '{}' in vhost '{}'", exchange.name, exchange.vhost);
                if current.is_some() && ring.len() == 1 && listed.len() == 1 {
                    changes
                        .losses
                        .push(format!("{place}: messages are unroutable while '{}' is bound again", end.0));
                } else {
                    changes.warnings.push(format!("{place}: keys move to other destinations"));
                }
                if unchanged.is_none() {
                    let (before, after) = (json!(current), json!(weight(wanted)));
                    let field = SettingChange { name: "weight".to_owned(), before, after };
                    changes.differences.push(identity.difference("change", vec![field]));
                }
                // The stored binding may have integers of another width.
                let same = stored.iter().copied().find(|one| binding_key(one) == binding_key(wanted));
                let binding = same.unwrap_or(wanted).clone();
                changes.reweighings.push(Reweighing { exchange: exchange.clone(), pruned, binding });
            }
        }
        let moved = changes.reweighings.iter().flat_map(|one| &one.pruned);
        let moved: BTreeSet<_> = moved.map(binding_key).collect();
        changes.removals.bindings.retain(|one| !moved.contains(&binding_key(one)));
    }

    /// Handles one destination at a time, so that the others receive the messages in the meantime.
    pub(super) async fn reweigh(&self, reweighings: &[Reweighing]) -> Result<(), ApiError> {
        for Reweighing { exchange, pruned, binding } in reweighings {
            for old in pruned {
                self.admin.unbind(old.clone()).await?;
                self.details.add(format!("{} deleted", objects::binding(old).description));
            }
            self.admin.unbind(binding.clone()).await?;
            if exchange.auto_delete {
                self.admin.declare_exchange(exchange.clone()).await?;
            }
            self.admin.bind(binding.clone()).await?;
        }
        Ok(())
    }
}

/// Returns the selected bindings of the steps, except those of destinations that the document keeps out of the ring.
fn active_bindings(steps: &[Step], is_selected: impl Fn(&BindingInfo) -> bool) -> ByDestination<'_> {
    let bindings =
        steps.iter().filter_map(|step| if let Step::Binding(one) = step { Some(one) } else { None });
    let mut active = by_destination(bindings.filter(|one| is_selected(one)));
    for step in steps {
        if let Step::LeaveRing(one) = step
            && is_selected(one)
        {
            active.remove(&(one.destination.as_str(), one.to_queue));
        }
    }
    active
}

fn by_destination<'a>(bindings: impl Iterator<Item = &'a BindingInfo>) -> ByDestination<'a> {
    let mut groups = ByDestination::new();
    for binding in bindings {
        groups.entry((binding.destination.as_str(), binding.to_queue)).or_default().push(binding);
    }
    groups
}

fn weight(binding: &BindingInfo) -> Option<u64> {
    binding.routing_key.parse().ok()
}
