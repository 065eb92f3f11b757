//! Keeps the parts of the two central types encapsulated.

#![allow(clippy::unwrap_used, reason = "test code")]

use std::path::Path;

fn sources(folder: &Path) -> String {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths
        .map(|path| if path.is_dir() { sources(&path) } else { std::fs::read_to_string(path).unwrap() })
        .collect()
}

/// Returns the field declarations of a struct, or `None` if the crate has no such struct.
fn fields<'a>(code: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let (_, rest) = code.split_once(&format!(" struct {name} {{\n"))?;
    let lines = rest.lines().take_while(|line| *line != "}").map(str::trim);
    Some(lines.filter(|line| !line.starts_with("//") && line.contains(": ")).collect())
}

#[test]
fn the_queue_and_the_leader_have_parts_with_private_fields() {
    let code = sources(&Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("src"));
    for whole in ["Queue", "HostLeader"] {
        let parts = fields(&code, whole).unwrap();
        let types = parts.iter().flat_map(|part| part.split(|letter: char| !letter.is_alphanumeric()));
        // The configuration is plain data, and the leader coordinates its queues.
        let types = types.filter(|name| !["LeaderConfig", "Queue"].contains(name));
        let inner: Vec<_> = types.filter_map(|name| fields(&code, name)).flatten().collect();
        assert!(inner.len() > parts.len(), "the parts of {whole} were not found");
        let public: Vec<_> = inner
            .into_iter()
            .filter(|field| field.starts_with("pub ") || field.starts_with("pub("))
            .collect();
        assert!(public.is_empty(), "the parts of {whole} have public fields: {public:?}");
    }
}
