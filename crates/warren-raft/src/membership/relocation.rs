//! Keeps a cluster that was cloned from disk images away from the original.
//!
//! A clone has the original's ids and credentials, and its catalogue lists the original's addresses. Only its own
//! address and its seeds differ. A node for which both have changed therefore finds the other members through its
//! seeds, and never dials their former addresses. The original never learns the clone's addresses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::blocking::blocking;
use crate::context::Shared;
use crate::error::StartError;
use crate::group::Group;
use crate::membership::bootstrap_promise::Promise;
use crate::membership::change;
use crate::runtime;

/// The name of the blob that lists the avoided addresses, one per line. The catalogue keeps the former address of a
/// member that was not cloned, so the list must survive a restart.
const BLOB: &str = "former-addresses";
/// Interval between checks for addresses that are no longer avoided.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// Decides which addresses this node avoids. Must be called before any peer is added.
///
/// # Errors
/// Returns [`StartError::Store`] if the store fails.
pub(crate) async fn avoid_former_addresses(
    shared: &Arc<Shared>,
    metadata: &Group,
    promise: Option<&Promise>,
) -> Result<(), StartError> {
    let store = shared.store.clone();
    let blob = flatten(blocking(move || store.get_blob(BLOB)).await)?.unwrap_or_default();
    let stored: BTreeSet<String> = String::from_utf8_lossy(&blob).lines().map(str::to_owned).collect();
    let (options, mut avoided) = (&shared.options, stored.clone());
    let (own, others) = {
        let catalogue = shared.catalogue.read();
        let others =
            catalogue.nodes().filter(|node| node.id != options.node).map(|node| node.address.clone());
        (catalogue.node(options.node).map(|node| node.address.clone()), others.collect::<Vec<_>>())
    };
    if own.is_some_and(|own| is_relocated(&own, &others, &options.advertise, &options.seeds)) {
        tracing::warn!(
            "this node's address and seeds have changed; looking for its peers only through the seeds"
        );
        let founders =
            promise.iter().flat_map(|promise| &promise.members).map(|member| member.address.clone());
        avoided.extend(change::members(metadata).into_values().map(|member| member.address).chain(founders));
        avoided.extend(others);
    }
    avoided.retain(|address| !options.seeds.contains(address));
    if avoided != stored {
        save(shared, &avoided).await?;
    }
    if !avoided.is_empty() {
        shared.peers.avoid(avoided.clone());
        tokio::spawn(
            shared.stop.clone().run_until_cancelled_owned(save_changes(Arc::clone(shared), avoided)),
        );
    }
    Ok(())
}

/// Whether a node has a new address, and seeds that name other nodes but none of the recorded members.
fn is_relocated(recorded: &str, members: &[String], advertise: &str, seeds: &[String]) -> bool {
    recorded != advertise
        && !members.is_empty()
        && seeds.iter().any(|seed| seed != advertise)
        && !seeds.iter().any(|seed| members.contains(seed))
}

async fn save_changes(shared: Arc<Shared>, mut saved: BTreeSet<String>) {
    while !saved.is_empty() {
        runtime::pause(SAVE_INTERVAL).await;
        let avoided = shared.peers.avoided();
        if avoided != saved && save(&shared, &avoided).await.is_ok() {
            saved = avoided;
        }
    }
}

async fn save(shared: &Shared, avoided: &BTreeSet<String>) -> Result<(), StartError> {
    let (store, text) = (shared.store.clone(), Vec::from_iter(avoided.iter().cloned()).join("\n"));
    flatten(blocking(move || store.put_blob(BLOB, text.as_bytes())).await)
}

fn flatten<T>(result: Result<Result<T, impl ToString>, impl ToString>) -> Result<T, StartError> {
    let result = result.map_err(|error| StartError::Store(error.to_string()))?;
    result.map_err(|error| StartError::Store(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_address_with_new_seeds_is_a_relocation() {
        let is_relocated = |advertise: &str, seeds: &[&str]| {
            let seeds: Vec<String> = seeds.iter().map(|seed| (*seed).to_owned()).collect();
            is_relocated("a", &["b".to_owned(), "c".to_owned()], advertise, &seeds)
        };
        assert!(is_relocated("x", &["x", "y", "z"]));
        assert!(
            !is_relocated("x", &["a", "b", "c"]) && !is_relocated("x", &["x", "y", "c"]),
            "the node moved"
        );
        assert!(
            !is_relocated("x", &[]) && !is_relocated("x", &["x"]),
            "it has no other way to find its peers"
        );
        assert!(!is_relocated("a", &["x", "y", "z"]), "the seeds are aliases");
    }
}
