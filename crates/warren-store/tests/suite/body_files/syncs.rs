//! Checks the system calls that make body files durable. A crash image cannot, because it reads the page cache.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use super::node::{Node, SHARDS};
use crate::kit::Q1;

/// The traced process. It flushes each store too rarely to start a compaction, so every new table is a checkpoint.
#[test]
#[ignore = "run by the test below"]
fn child_links_and_writes_body_files() {
    let mut node = Node::new();
    (0..12).for_each(|_| node.publish(SHARDS[0], &[(&[Q1], 20_000)]));
    node.checkpoint(0);
    node.rebuilt().check();
}

#[test]
fn a_body_file_and_its_directories_are_synced_before_a_checkpoint_lists_it() {
    if !Command::new("strace").args(["-o", "/dev/null", "true"]).status().is_ok_and(|status| status.success())
    {
        return eprintln!("skipped: needs strace");
    }
    let trace = tempfile::NamedTempFile::new().unwrap();
    let child = Command::new("strace")
        .args(["-f", "-y", "-s0", "-e", "trace=?mkdir,mkdirat,linkat,openat,write,fsync,fdatasync", "-o"])
        .args([trace.path(), &std::env::current_exe().unwrap()])
        .args(["--ignored", "--exact", "body_files::syncs::child_links_and_writes_body_files"])
        .output()
        .unwrap();
    assert!(child.status.success(), "{child:?}");
    let trace = std::fs::read_to_string(trace.path()).unwrap();
    let (mut unsynced, mut pending_calls, mut checked_calls) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
    for line in trace.lines().filter(|line| !line.contains(" = -1 ")) {
        let Some((call, arguments)) = line.split_once('(') else { continue };
        let Some(path) = arguments.rsplit(['"', '<', '>']).find(|part| part.starts_with('/')) else {
            continue;
        };
        let (call, path) = (call.rsplit(' ').next().unwrap(), Path::new(path));
        let has_extension = |extension| path.extension().is_some_and(|own| own == extension);
        if call.ends_with("sync") {
            unsynced.remove(path);
            if has_extension("sst") {
                assert!(unsynced.is_empty(), "not synced before a checkpoint: {unsynced:?}");
                checked_calls.extend(pending_calls.drain(..));
            }
        } else if call.starts_with("mkdir") && path.ends_with("bodies") {
            unsynced.extend(path.parent());
        } else if has_extension("bodies") && (call != "openat" || arguments.contains("O_CREAT")) {
            unsynced.insert(path);
            unsynced.extend(path.parent().filter(|_| call != "write"));
            pending_calls.push(call);
        }
    }
    assert_eq!(checked_calls, ["linkat", "openat", "write"].into());
}
