//! Commits the steps of an import. An object that the cluster already has costs no commit.
//!
//! The steps run in stages, because later ones refer to the objects of earlier ones. Within a stage they are
//! pipelined, and may commit in any order. Steps whose order matters form a sequence, which runs one step at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use warren_broker::admin::{AdminError, Command, Hashing, ParameterRecord};

use super::hashing::is_hashed;
use super::pipeline::pipeline;
use super::round_trip::keep_classic;
use super::{Step, policies_of};
use crate::api::ApiRequest;
use crate::api::links::owners::NamedOwners;
use crate::api::vhosts::read_metadata;
use crate::error::ApiError;
use crate::response::reply::Reply;

/// The stages, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Users,
    Vhosts,
    Limits,
    Permissions,
    Exchanges,
    TopicPermissions,
    GlobalParameters,
    Policies,
    Queues,
    Bindings,
    /// The queue limits that the imported queues exceed.
    ExceededLimits,
    /// A link starts at once. Any earlier, it would declare a missing queue without its arguments, or publish before
    /// the bindings exist.
    Links,
}

/// Names of queues or exchanges, each with its vhost.
type Names = BTreeSet<(String, String)>;

/// What the steps of one import share.
struct Import {
    owners: NamedOwners,
    /// The exchanges that existed before the import.
    old_exchanges: Names,
    /// Number of objects that are in place.
    done: AtomicUsize,
}

impl ApiRequest<'_> {
    /// Runs the steps, and then those that set the `exceeded_limits`.
    ///
    /// # Errors
    /// Returns the first error, with the numbers of objects that were and were not imported.
    pub(super) async fn run_import(
        &self,
        mut steps: Vec<Step>,
        exceeded_limits: Vec<Step>,
        vhost: Option<&str>,
    ) -> Result<Reply, ApiError> {
        // A stale catalogue could show an object that has just been changed or deleted.
        self.admin.linearize().await?;
        self.skip_existing_bindings(&mut steps);
        let mut order = Order::of(&steps);
        let old_exchanges =
            self.admin.exchanges(vhost).into_iter().map(|one| (one.vhost, one.name)).collect();
        let import = &Import { owners: self.named_owners(vhost), old_exchanges, done: AtomicUsize::new(0) };
        let stages = self.stages(steps, exceeded_limits);
        let totals: Vec<(Stage, usize)> =
            stages.iter().map(|(stage, steps)| (*stage, objects(steps))).collect();
        for (stage, steps) in stages {
            if stage == Stage::Bindings {
                let exchanges = self.admin.exchanges(vhost).into_iter().filter(|one| one.hashing.is_some());
                order.rings.extend(exchanges.map(|one| (one.vhost, one.name)));
            }
            let result = pipeline(order.sequences(steps), |steps| self.run_sequence(steps, import)).await;
            if stage == Stage::Bindings {
                self.admin.wait_for_catalogue_sync().await;
            }
            result.map_err(|error| with_progress(error, &totals, import.done.load(Ordering::Relaxed)))?;
        }
        Ok(Reply::NoContent)
    }

    /// Groups the steps. A document can give a vhost's limits twice, and only the last ones are set.
    fn stages(&self, steps: Vec<Step>, exceeded_limits: Vec<Step>) -> BTreeMap<Stage, Vec<Step>> {
        let (mut stages, mut limits) = (BTreeMap::<Stage, Vec<Step>>::new(), BTreeMap::new());
        let mut growing = BTreeSet::new();
        for mut step in steps {
            let stage = match &mut step {
                Step::User { .. } => Stage::Users,
                Step::Vhost { name, limits: declared, .. } => {
                    limits.extend(declared.take().map(|declared| (name.clone(), declared)));
                    Stage::Vhosts
                }
                Step::VhostLimits { vhost, limits: declared } => {
                    limits.insert(vhost.clone(), *declared);
                    continue;
                }
                Step::Permission(_) => Stage::Permissions,
                Step::Exchange(_) => Stage::Exchanges,
                Step::TopicPermission(_) => Stage::TopicPermissions,
                Step::Parameter(record) if record.vhost.is_none() => Stage::GlobalParameters,
                Step::Parameter(_) => Stage::Links,
                Step::Policy(_) => Stage::Policies,
                Step::Queue { vhost, name, .. } => {
                    growing.extend(self.admin.spec(vhost, name).is_none().then(|| vhost.clone()));
                    Stage::Queues
                }
                Step::Binding(_) | Step::LeaveRing(_) => Stage::Bindings,
            };
            stages.entry(stage).or_default().push(step);
        }
        for step in exceeded_limits {
            // Only a new queue needs the limit to be lifted first.
            if let Step::VhostLimits { vhost, .. } = &step
                && !growing.contains(vhost)
            {
                limits.remove(vhost);
            }
            stages.entry(Stage::ExceededLimits).or_default().push(step);
        }
        for (vhost, limits) in limits {
            stages.entry(Stage::Limits).or_default().push(Step::VhostLimits { vhost, limits });
        }
        stages
    }

    async fn run_sequence(&self, steps: Vec<Step>, import: &Import) -> Result<(), ApiError> {
        // The policies of a vhost take effect together.
        if matches!(steps.first(), Some(Step::Policy(_))) {
            self.admin.ensure_policies(policies_of(&steps)).await.map_err(step_error)?;
            import.done.fetch_add(steps.len(), Ordering::Relaxed);
            return Ok(());
        }
        for step in steps {
            let (detail, count) = (step.detail(), objects(std::slice::from_ref(&step)));
            self.run_step(step, import).await?;
            import.done.fetch_add(count, Ordering::Relaxed);
            detail.into_iter().for_each(|detail| self.details.add(detail));
        }
        Ok(())
    }

    async fn run_step(&self, step: Step, import: &Import) -> Result<(), ApiError> {
        let admin = self.admin;
        let is_old =
            |vhost: &str, name: &str| import.old_exchanges.contains(&(vhost.to_owned(), name.to_owned()));
        let result = match step {
            Step::User { name, password, tags, limits } => {
                admin.put_user(&name, password, tags).await.map_err(step_error)?;
                let Some(limits) = limits else { return Ok(()) };
                admin.ensure(Command::SetUserLimits { user: name, limits }).await
            }
            Step::Vhost { name, declared, .. } => {
                let before = admin.vhost_metadata(&name).unwrap_or_default();
                let metadata = read_metadata(&declared, before.clone())?;
                admin.ensure(Command::CreateVhost { name: name.clone() }).await.map_err(step_error)?;
                if metadata == before {
                    return Ok(());
                }
                admin.set_vhost_metadata(&name, metadata).await
            }
            Step::VhostLimits { vhost, limits } => admin.ensure_vhost_limits(&vhost, limits).await,
            Step::Permission(permission) => admin.ensure_permissions(permission).await,
            Step::TopicPermission(record) => admin.ensure(Command::SetTopicPermissions(record)).await,
            Step::Parameter(record) if record.vhost.is_none() => {
                admin.ensure(Command::SetParameter(record)).await
            }
            Step::Parameter(record) => return self.import_link(record, &import.owners).await,
            Step::Policy(policy) => admin.ensure_policies(vec![policy]).await,
            Step::Exchange(exchange) if is_old(&exchange.vhost, &exchange.name) => Ok(()),
            Step::Exchange(exchange) => admin.declare_exchange(exchange).await.map(drop),
            Step::Queue { vhost, name, .. } if admin.spec(&vhost, &name).is_some() => Ok(()),
            Step::Queue {
                vhost,
                name,
                durable,
                auto_delete,
                mut arguments,
                was_classic,
                old_declarations,
            } => {
                // A vhost that this import has created may have got the node's default type.
                if was_classic && let Some(metadata) = admin.vhost_metadata(&vhost) {
                    keep_classic(&metadata.default_queue_type, &mut arguments);
                }
                match admin.declare_queue(&vhost, &name, durable, auto_delete, arguments).await {
                    Ok(true) => admin.restore_old_declarations(&vhost, &name, old_declarations).await,
                    other => other.map(drop),
                }
            }
            Step::Binding(binding) => admin.ensure_binding(binding).await,
            Step::LeaveRing(binding) if is_old(&binding.vhost, &binding.source) => Ok(()),
            Step::LeaveRing(binding) => self.leave_ring(binding).await.map(drop),
        };
        result.map_err(step_error)
    }

    async fn import_link(&self, record: ParameterRecord, owners: &NamedOwners) -> Result<(), ApiError> {
        let owner = self.imported_owner(&record, owners).await?;
        // Only the stored definition has an owner.
        if self.links.owner(self.admin, &record).as_ref() != Some(&owner) {
            self.set_link(record, &owner).await.map_err(step_error)?;
        }
        Ok(())
    }
}

/// The objects whose steps must keep the document's order, because that decides where a hash exchange routes a key.
struct Order {
    /// Exchanges that place their destinations in the order of the bindings.
    rings: Names,
    /// Queues whose IDs an exchange with legacy hashing uses.
    hashed_queues: Names,
}

impl Order {
    fn of(steps: &[Step]) -> Self {
        let (mut legacy, mut order) =
            (Names::new(), Self { rings: Names::new(), hashed_queues: Names::new() });
        // The exchanges precede the bindings.
        for step in steps {
            match step {
                Step::Exchange(one)
                    if matches!(one.hashing, Some(Hashing::Legacy { .. })) && is_hashed(one) =>
                {
                    legacy.insert((one.vhost.clone(), one.name.clone()));
                }
                Step::Binding(one)
                    if one.to_queue && legacy.contains(&(one.vhost.clone(), one.source.clone())) =>
                {
                    order.hashed_queues.insert((one.vhost.clone(), one.destination.clone()));
                }
                Step::LeaveRing(one) => {
                    order.rings.insert((one.vhost.clone(), one.source.clone()));
                }
                _ => {}
            }
        }
        order
    }

    /// Splits the steps of one stage into sequences.
    fn sequences(&self, steps: Vec<Step>) -> Vec<Vec<Step>> {
        let (mut sequences, mut places) = (Vec::<Vec<Step>>::new(), BTreeMap::new());
        for step in steps {
            let next = sequences.len();
            let place = self.sequence_key(&step).map_or(next, |key| *places.entry(key).or_insert(next));
            match sequences.get_mut(place) {
                Some(sequence) => sequence.push(step),
                None => sequences.push(vec![step]),
            }
        }
        sequences
    }

    /// Returns what the steps of one sequence have in common. A document may also list an object twice.
    fn sequence_key(&self, step: &Step) -> Option<Vec<String>> {
        let is_in =
            |names: &Names, vhost: &str, name: &str| names.contains(&(vhost.to_owned(), name.to_owned()));
        let key: Vec<&str> = match step {
            Step::User { name, .. } | Step::Vhost { name, .. } => vec![name],
            Step::VhostLimits { vhost, .. } => vec![vhost],
            Step::Permission(one) => vec![&one.user, &one.vhost],
            Step::TopicPermission(one) => vec![&one.user, &one.vhost, &one.exchange],
            Step::Exchange(one) => vec![&one.vhost, &one.name],
            Step::Parameter(one) => vec![one.vhost.as_deref().unwrap_or_default(), &one.component, &one.name],
            Step::Policy(one) => vec![&one.vhost],
            Step::Queue { vhost, name, .. } if is_in(&self.hashed_queues, vhost, name) => vec![vhost],
            Step::Queue { vhost, name, .. } => vec![vhost, name],
            Step::Binding(one) | Step::LeaveRing(one) if is_in(&self.rings, &one.vhost, &one.source) => {
                vec![&one.vhost, &one.source]
            }
            Step::Binding(_) | Step::LeaveRing(_) => return None,
        };
        Some(key.into_iter().map(str::to_owned).collect())
    }
}

/// Counts the document's objects in these steps.
fn objects(steps: &[Step]) -> usize {
    steps.iter().filter(|step| !matches!(step, Step::LeaveRing(_))).count()
}

/// A reference to a missing object makes the document invalid, so it is a 400 and not a 404.
fn step_error(error: AdminError) -> ApiError {
    match ApiError::from_put_error(error, "not_found") {
        ApiError::ParentNotFound(reason) => ApiError::BadRequest(reason),
        other => other,
    }
}

/// Adds how far the import got. `totals` has the number of objects in each stage, and the first `done` are in place.
fn with_progress(mut error: ApiError, totals: &[(Stage, usize)], mut done: usize) -> ApiError {
    let (mut imported, mut left) = (Vec::new(), Vec::new());
    for (stage, total) in totals {
        let count = done.min(*total);
        done -= count;
        imported.extend((count > 0).then(|| stage.describe(count)));
        left.extend((count < *total).then(|| stage.describe(total - count)));
    }
    // A command that has timed out may still be committed.
    let label = if matches!(error, ApiError::Unavailable(_)) { "not confirmed" } else { "not imported" };
    if let ApiError::BadRequest(reason) | ApiError::Unavailable(reason) | ApiError::NotAuthorised(reason) =
        &mut error
        && totals.iter().map(|(_, total)| total).sum::<usize>() > 1
    {
        let imported = if imported.is_empty() { "nothing".to_owned() } else { imported.join(", ") };
        *reason = format!("{}\nimported: {imported}; {label}: {}", reason.trim_end(), left.join(", "));
    }
    error
}

impl Stage {
    fn describe(self, count: usize) -> String {
        let (one, many) = match self {
            Self::Users => ("user", "users"),
            Self::Vhosts => ("vhost", "vhosts"),
            Self::Limits | Self::ExceededLimits => ("vhost's limits", "vhosts' limits"),
            Self::Permissions => ("permission", "permissions"),
            Self::Exchanges => ("exchange", "exchanges"),
            Self::TopicPermissions => ("topic permission", "topic permissions"),
            Self::GlobalParameters => ("global parameter", "global parameters"),
            Self::Policies => ("policy", "policies"),
            Self::Queues => ("queue", "queues"),
            Self::Bindings => ("binding", "bindings"),
            Self::Links => ("shovel or upstream", "shovels and upstreams"),
        };
        format!("{count} {}", if count == 1 { one } else { many })
    }
}
