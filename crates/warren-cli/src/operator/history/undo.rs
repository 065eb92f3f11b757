//! Prints the command that undoes a purge or a deletion. The operation has succeeded by then, so nothing here fails.

use warren_api::{DeletedQueue, HistoryPage};

use crate::escape::is_unprintable;
use crate::operator::api::{Api, Failure, encode};
use crate::operator::queue_target::QueueTarget;

/// Prints the undo of a purge, if the history has recorded it.
pub(in crate::operator) fn note_purge(target: &QueueTarget, operation: Option<u64>) {
    if let Some(id) = operation {
        note("history replay", target, &format!("--operation {id}"));
    }
}

/// Deletes a queue, and prints the undo if it can be restored.
pub(in crate::operator) fn delete_queue(
    api: &Api,
    target: &QueueTarget,
    delete: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    // An earlier queue with the same name may be restorable although this one is not.
    let before = deletions(api, target);
    delete()?;
    let Some(before) = before else { return Ok(()) };
    let is_new = |deleted: &DeletedQueue| before.iter().all(|earlier| earlier.queue_id != deleted.queue_id);
    if let Some(deleted) = deletions(api, target).into_iter().flatten().rfind(is_new) {
        note("queues undelete", target, &format!("--id {}", deleted.queue_id));
    }
    Ok(())
}

/// Prints the undo of the deletion of the message that had this position, if the history has recorded it.
pub(in crate::operator) fn note_deleted_message(api: &Api, target: &QueueTarget, position: u64) {
    let (mut next, mut found) = (Some(0), None);
    while let Some(from) = next {
        let path = format!("history?reason=deleted&since=1m&truncate=0&count=1000&from={from}");
        let Ok(page) = api.get_as::<HistoryPage>(&target.extension_path(&path)) else { return };
        let entry = page
            .messages
            .iter()
            .rfind(|entry| entry.original_position == position && entry.operation.is_none());
        (next, found) = (page.next, entry.map(|entry| entry.message.position).or(found));
    }
    if let Some(entry) = found {
        note("history replay", target, &format!("--entry {entry}"));
    }
}

/// Returns the restorable queues with the target's name, the most recent deletion first.
pub(super) fn deletions(api: &Api, target: &QueueTarget) -> Option<Vec<DeletedQueue>> {
    let (vhost, name) = target.names();
    let path = format!("/api/warren/deleted-queues/{}?columns=name,queue_id,deleted_at", encode(vhost));
    let mut deleted: Vec<DeletedQueue> = api.get_as(&path).ok()?;
    deleted.retain(|deleted| deleted.name == name);
    Some(deleted)
}

fn note(command: &str, target: &QueueTarget, selection: &str) {
    let ((vhost, queue), connection) = (target.names(), &target.connection);
    let path = |path: &std::path::PathBuf| path.to_string_lossy().into_owned();
    // Credentials are left out, also those in a URL.
    let options = [
        ("vhost", (vhost != "/").then(|| vhost.to_owned())),
        ("node", connection.node.clone().map(without_credentials)),
        ("data-dir", connection.data_dir.as_ref().map(path)),
        ("ca", connection.ca.as_ref().map(path)),
    ];
    let option = |(name, value): (&str, Option<String>)| {
        let value = value?;
        Some(format!(" --{name}{}{}", if value.starts_with('-') { '=' } else { ' ' }, shell_word(&value)))
    };
    let options: String = options.into_iter().filter_map(option).collect();
    if queue.starts_with('-') {
        eprintln!("to undo: warren {command} {selection}{options} -- {}", shell_word(queue));
    } else {
        eprintln!("to undo: warren {command} {} {selection}{options}", shell_word(queue));
    }
}

fn without_credentials(url: String) -> String {
    let Some((before, host)) = url.rsplit_once('@') else { return url };
    before.split_once("://").map_or_else(|| host.to_owned(), |(scheme, _)| format!("{scheme}://{host}"))
}

/// Quotes a text, so that a shell passes it on unchanged and a terminal does not interpret it.
fn shell_word(text: &str) -> String {
    if !text.is_empty()
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "-_./:".contains(character))
    {
        return text.to_owned();
    }
    if !text.chars().any(is_unprintable) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("\\{byte:03o}") }
    };
    format!("$'{}'", text.bytes().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_word_for_the_shell() {
        for (text, word) in [
            ("eu.jobs-1", "eu.jobs-1"),
            ("a b;$(id)", "'a b;$(id)'"),
            ("it's", r"'it'\''s'"),
            ("a\n'\u{1b}", r"$'a\012\047\033'"),
        ] {
            assert_eq!(shell_word(text), word);
        }
    }

    #[test]
    fn a_url_loses_its_password() {
        assert_eq!(without_credentials("https://ann:p@ss@node:15671".to_owned()), "https://node:15671");
        assert_eq!(without_credentials("node:15672".to_owned()), "node:15672");
    }
}
