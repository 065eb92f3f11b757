//! `warren migrate start` and `sync`: import definitions and link queues.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use warren_api::migrate::Mode;
use warren_api::{StartMigrationRequest, UpdateMigrationRequest};

use super::conversion::Conversion;
use super::definitions::{Definition, KEEPS_MIRRORING_KEYS, document, select};
use super::hash_rings::HashRings;
use super::old_broker::OldBroker;
use super::options::Options;
use super::plan::Plan;
use super::progress::Progress;
use super::queue::{self, QueueName};
use super::retained::Topics;
use super::settings::{Checks, DROPS_REMEDY};
use super::state::{MIGRATION_PATH, State, format_stalled_link, is_running, no_migration, update};
use super::text::{bullet_list, join_names, text};
use super::{streams, users};
use crate::escape::escaped;
use crate::operator::api::{Api, Failure, WriteMethod};
use crate::operator::print_stdout;

/// Maximum number of objects per request. A node imports a few thousand objects per second.
const BATCH_SIZE: usize = 500;
/// How long `start` waits for the links to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs `warren migrate start`.
pub(super) fn start(api: &Api, uri: &str, http: Option<&str>, options: &Options) -> Result<(), Failure> {
    let old = OldBroker::new(uri, http)?;
    let plan = Plan::read(api, &old, options)?;
    if !plan.blockers.is_empty() {
        print_stdout(&plan.describe());
        return Err(Failure::Failed("the migration cannot start".to_owned()));
    }
    print_warnings(&plan.warnings);
    let preexisting = queue::list(api, old.vhost.as_deref())?;
    let (topology, others) = split(plan.definitions);
    import(api, &others)?;
    let http = Some(http.unwrap_or_default().to_owned());
    api.put(MIGRATION_PATH, &StartMigrationRequest { uri: uri.to_owned(), http, queues: Vec::new() })?;
    let marks = preexisting
        .iter()
        .map(|queue| queue.name.preexisting_fingerprint())
        .chain([KEEPS_MIRRORING_KEYS.to_owned()])
        .chain(plan.user_fingerprints);
    let linking = || {
        record(api, others.iter().map(Definition::fingerprint).chain(marks).chain(plan.accepted).collect())?;
        if plan.uses_deduplication_plugin {
            select_plugin_scope(api)?;
        }
        streams::set_options(api, plan.stream_options)?;
        link(api, &Vec::from_iter(plan.queues))?;
        import(api, &topology)?;
        streams::link(api, &old, &plan.streams, &BTreeMap::new())?;
        record(api, topology.iter().map(Definition::fingerprint).collect())
    };
    linking().inspect_err(|_| {
        print_stdout("The migration started, but the import is incomplete. Run `warren migrate sync` to complete it.\n");
    })?;
    print_warnings(&plan.retained.copy(api)?);
    wait_for_links(api)
}

/// Sets the default deduplication scope to `queue`, which matches RabbitMQ's deduplication plugin, unless the
/// operator has already chosen one. The default applies to queues that clients declare on this cluster.
fn select_plugin_scope(api: &Api) -> Result<(), Failure> {
    let path = "/api/global-parameters/default_deduplication_scope";
    match api.get(path) {
        Err(Failure::NotFound { .. }) => api.change(WriteMethod::Put, path, &json!({ "value": "queue" })),
        result => result.map(drop),
    }
}

fn wait_for_links(api: &Api) -> Result<(), Failure> {
    let started = Instant::now();
    loop {
        let links = State::read(api)?.links;
        let failing = links.iter().filter(|(_, link)| !is_running(link));
        let failing: Vec<String> = failing.map(|(queue, link)| format_stalled_link(queue, link)).collect();
        if failing.is_empty() {
            let streams = links.values().filter(|link| link.stream.is_some()).count();
            let queues = links.len() - streams;
            print_stdout(&format!("{queues} queues are linked. Clients can move now, in any order.\n"));
            if streams > 0 {
                print_stdout(&format!(
                    "{streams} streams are being copied. Move their clients when `warren migrate status` shows 0 left.\n"
                ));
            }
            return Ok(());
        }
        if started.elapsed() > CONNECT_TIMEOUT {
            return Err(Failure::Failed(format!(
                "the migration started, but {} of {} links are not connected and keep retrying: {}",
                failing.len(),
                links.len(),
                join_names(&failing)
            )));
        }
        std::thread::sleep(CONNECT_POLL_INTERVAL);
    }
}

/// Runs `warren migrate sync`.
pub(super) fn run(api: &Api, options: &Options) -> Result<(), Failure> {
    let state = State::read(api)?;
    if state.mode != Mode::Return {
        ensure_no_drops(api, &state, options)?;
    }
    if !import_changes(api, &state, &Progress::read(api, &state)?, options)? {
        print_stdout("There are no new definitions.\n");
    }
    if state.mode != Mode::Return {
        print_warnings(&Topics::find(&state.old, &options.retained, &state.retained)?.copy(api)?);
    }
    Ok(())
}

/// Fails if the queues, with the old broker's new policies, would drop or convert messages without the operator's consent.
pub(super) fn ensure_no_drops(api: &Api, state: &State, options: &Options) -> Result<(), Failure> {
    state.old.check_release()?;
    let all = select(&state.old.get("/api/definitions")?, state.old.vhost.as_deref()).definitions;
    let (new, known): (Vec<_>, Vec<_>) = all.into_iter().partition(|definition| state.is_new(definition));
    let address = options.streams.resolve(&state.old, &state.stream_options)?.address;
    let checks = Checks::read(api, &state.old, &new, &address, &state.links)?;
    let (losses, mut fingerprints) = checks.losses(&state.imported);
    print_warnings(&losses);
    if !losses.is_empty() && !options.accept_drops {
        return Err(Failure::Failed(format!("messages would be dropped. {DROPS_REMEDY}")));
    }
    let (queues, accepted) = checks.converting(&state.imported);
    if options.accept_conversion {
        fingerprints.extend(accepted);
    } else if let Some(Conversion { finding, is_likely: true }) = Conversion::find(&state.old, &queues, true)?
    {
        print_warnings(&[finding]);
        return Err(Failure::Failed("messages would be converted".to_owned()));
    }
    if state.imported.is_empty() && !fingerprints.is_empty() {
        // A first record would otherwise make the existing definitions look new.
        let existing = known.iter().filter(|one| !matches!(one.kind, "vhosts" | "exchanges"));
        fingerprints.extend(existing.map(Definition::fingerprint));
    }
    record(api, fingerprints)
}

fn print_warnings(lines: &[String]) {
    if !lines.is_empty() {
        print_stdout(&format!("Warning:\n{}", bullet_list(lines)));
    }
}

/// Imports new definitions from the old broker and links the new queues and streams. During a rollback, links the queues
/// that are new on this cluster instead. Returns whether there was anything to do.
pub(super) fn import_changes(
    api: &Api,
    state: &State,
    progress: &Progress,
    options: &Options,
) -> Result<bool, Failure> {
    if state.mode == Mode::Return {
        link(api, &progress.unlinked)?;
        print_queue_list("Linked new queues", &progress.unlinked);
        return Ok(!progress.unlinked.is_empty());
    }
    state.old.check_release()?;
    let mut all = select(&state.old.get("/api/definitions")?, state.old.vhost.as_deref()).definitions;
    let moves = HashRings::read(options.hash_rings.as_deref())?.order(&mut all, |one| state.is_new(one))?;
    print_warnings(&moves);
    if !moves.is_empty() && !options.accept_key_moves {
        return Err(Failure::Failed(
            "keys may move to other queues; run `warren migrate sync` with one of these options".to_owned(),
        ));
    }
    let stream_options = options.streams.resolve(&state.old, &state.stream_options)?;
    if stream_options != state.stream_options {
        streams::set_options(api, stream_options)?;
    }
    let streams: BTreeSet<QueueName> = all.iter().filter_map(Definition::stream).collect();
    let has_imported = import_definitions(api, state, progress, all, &streams, options.force)?;
    let has_linked = streams::link(api, &state.old, &streams, &state.links)?;
    if has_linked {
        print_stdout("Updated the streams' links with the old broker's stored offsets and sequences.\n");
    }
    Ok(has_imported || has_linked)
}

/// Imports those of `all` definitions that are new, and links the new queues. Returns whether there were any.
fn import_definitions(
    api: &Api,
    state: &State,
    progress: &Progress,
    all: Vec<Definition>,
    streams: &BTreeSet<QueueName>,
    is_forced: bool,
) -> Result<bool, Failure> {
    let queues = all.iter().filter_map(Definition::queue);
    let unlinked: BTreeSet<QueueName> = queues.filter(|queue| !state.links.contains_key(queue)).collect();
    let deleted = progress.deleted.iter().cloned().collect();
    let local_vhosts = api.get("/api/vhosts")?;
    let local_vhosts =
        local_vhosts.as_array().into_iter().flatten().map(|vhost| text(vhost, "name")).collect();
    let local_users: Vec<Value> = api.get_as("/api/users")?;
    let unchanged = users::unchanged(&local_users, &state.imported);
    let is_repeated =
        |one: &Definition| is_forced && one.user().is_some_and(|user| !unchanged.contains(user));
    let mut new =
        definitions_to_import(all, &state.imported, &local_vhosts, &unlinked, &deleted, is_repeated);
    let selection = users::select(&mut new, &local_users, &state.imported, is_forced);
    print_warnings(&selection.warnings);
    // If earlier imports were not recorded, recording only this one would make all other definitions look new.
    let remember = |fingerprints| if state.imported.is_empty() { Ok(()) } else { record(api, fingerprints) };
    // A binding to a queue that was deleted here cannot be imported.
    let local = queue::list(api, state.old.vhost.as_deref())?.into_iter().map(|queue| queue.name);
    let bindable: BTreeSet<QueueName> = local.chain(new.iter().filter_map(Definition::queue)).collect();
    new.retain(|definition| definition.bound_queue().is_none_or(|queue| bindable.contains(&queue)));
    let fingerprints = new.iter().map(Definition::fingerprint).chain(selection.fingerprints).collect();
    if new.is_empty() {
        return remember(fingerprints).map(|()| false);
    }
    let count = new.len();
    let (topology, others) = split(new);
    let unlinked = Vec::from_iter(unlinked);
    import(api, &others)?;
    link(api, &Vec::from_iter(unlinked.iter().filter(|queue| !streams.contains(queue)).cloned()))?;
    import(api, &topology)?;
    remember(fingerprints)?;
    print_stdout(&format!("Imported {count} definitions from the old broker.\n"));
    print_queue_list("Linked new queues", &unlinked);
    print_queue_list(
        "Redeclared deleted queues that still have messages on the old broker",
        &progress.deleted,
    );
    Ok(true)
}

fn print_queue_list(what: &str, queues: &[QueueName]) {
    if !queues.is_empty() {
        print_stdout(&format!("{what}: {}\n", escaped(&join_names(queues))));
    }
}

/// Returns the definitions to import now.
///
/// An object is not imported twice, because the operator or a client may have changed or deleted it on this
/// cluster since. The exception is a virtual host that was deleted here but has queues on the old broker,
/// because their messages cannot move without it. `is_repeated` selects further exceptions.
fn definitions_to_import(
    mut all: Vec<Definition>,
    imported: &BTreeSet<String>,
    local_vhosts: &BTreeSet<&str>,
    unlinked: &BTreeSet<QueueName>,
    deleted: &BTreeSet<QueueName>,
    is_repeated: impl Fn(&Definition) -> bool,
) -> Vec<Definition> {
    let vhosts: BTreeSet<&str> = unlinked.iter().chain(deleted).map(|queue| queue.vhost.as_str()).collect();
    all.retain(|definition| {
        let vhost = text(&definition.object, if definition.kind == "vhosts" { "name" } else { "vhost" });
        let has_unlinked_queues = vhosts.contains(vhost);
        let is_new = if imported.is_empty() {
            // Without a record, only the objects that the unlinked queues may need are imported.
            matches!(definition.kind, "vhosts" | "exchanges") && has_unlinked_queues
        } else {
            !definition.is_in(imported)
        };
        is_new
            || is_repeated(definition)
            || (has_unlinked_queues && !local_vhosts.contains(vhost))
            || definition.queue().is_some_and(|queue| unlinked.contains(&queue) || deleted.contains(&queue))
            || definition.bound_queue().is_some_and(|queue| unlinked.contains(&queue))
    });
    all
}

/// Splits definitions into two groups: queues and bindings, and everything else. The groups are imported
/// separately so that queues can be linked after their virtual host exists, but before they can expire.
fn split(definitions: Vec<Definition>) -> (Vec<Definition>, Vec<Definition>) {
    definitions.into_iter().partition(|one| matches!(one.kind, "queues" | "bindings"))
}

fn import(api: &Api, definitions: &[Definition]) -> Result<(), Failure> {
    definitions.chunks(BATCH_SIZE).try_for_each(|batch| {
        api.change(WriteMethod::Post, "/api/definitions?skip_dangling_bindings=true", &document(batch))
    })
}

fn link(api: &Api, queues: &[QueueName]) -> Result<(), Failure> {
    queues.chunks(BATCH_SIZE).try_for_each(|batch| {
        let link = Some(
            batch
                .iter()
                .cloned()
                .map(|QueueName { vhost, name }| warren_api::QueueName { vhost, name })
                .collect(),
        );
        update(api, &UpdateMigrationRequest { link, ..Default::default() }).map_err(no_migration)
    })
}

fn record(api: &Api, fingerprints: Vec<String>) -> Result<(), Failure> {
    fingerprints.chunks(10 * BATCH_SIZE).try_for_each(|batch| {
        update(api, &UpdateMigrationRequest { imported: Some(batch.to_vec()), ..Default::default() })
            .map_err(no_migration)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_imports_only_new_definitions() {
        let queue = |name: &str| json!({ "vhost": "/", "name": name });
        let binding = |queue: &str| json!({ "vhost": "/", "source": "x", "destination": queue, "destination_type": "queue" });
        let before = json!({ "users": [{ "name": "revoked" }], "queues": [queue("a"), queue("b")], "bindings": [binding("a")] });
        let now = json!({
            "users": [{ "name": "revoked" }, { "name": "new" }],
            "queues": [queue("a"), queue("b"), queue("c")],
            "bindings": [binding("a"), binding("b"), binding("c")],
        });
        let imported = select(&before, None).definitions.iter().map(Definition::fingerprint).collect();
        let set = |name: &str| BTreeSet::from([QueueName::of(&queue(name), "name")]);
        let vhosts = BTreeSet::from(["/"]);
        let new = |imported| {
            let all = select(&now, None).definitions;
            document(&definitions_to_import(all, imported, &vhosts, &set("c"), &set("a"), |_| false))
        };
        let queues = json!([queue("a"), queue("c")]);
        assert_eq!(
            new(&imported),
            json!({ "users": [{ "name": "new" }], "queues": queues, "bindings": [binding("b"), binding("c")] })
        );
        let no_record = BTreeSet::new();
        assert_eq!(new(&no_record), json!({ "queues": queues, "bindings": [binding("c")] }));
    }
}
