//! Finds the system's RocksDB, and adapts the bindings to an older version.

use std::collections::HashSet;
use std::path::PathBuf;
use std::process::Command;

/// The oldest RocksDB version in which the functions that Warren calls have their current signatures.
/// `warren-store`'s test `system_library` compares them with the system's header.
const OLDEST: (u32, u32) = (7, 8);

/// Returns the library's null-terminated strings that look like RocksDB function names.
fn names_in(library: &[u8]) -> HashSet<&[u8]> {
    library.split(|octet| *octet == 0).filter(|name| name.starts_with(b"rocksdb_")).collect()
}

/// Replaces each function that an older library lacks with a stub that aborts with an explanation. The
/// `rocksdb` crate refers to some of them in the destructors of types that only newer libraries can create.
pub fn with_stubs(declarations: &str, library: &[u8]) -> String {
    const BEGIN: &str = "    pub fn ";
    let names = names_in(library);
    let mut parts = declarations.split(BEGIN);
    let (mut kept, mut stubs) = (parts.next().unwrap_or_default().to_owned(), String::new());
    for part in parts {
        let name = part.split('(').next().unwrap_or_default();
        match part.split_once(';') {
            Some((signature, rest)) if !names.contains(name.as_bytes()) => {
                kept.push_str(rest.strip_prefix('\n').unwrap_or(rest));
                let reason = format!("the system's RocksDB has no {name}");
                stubs.push_str(&format!(
                    "pub unsafe extern \"C\" fn {signature} {{ panic!(\"{reason}\") }}\n"
                ));
            }
            Some(_) | None => kept.extend([BEGIN, part]),
        }
    }
    kept + &stubs
}

/// Returns the directory of the system's RocksDB if that is compatible.
pub fn directory() -> Option<PathBuf> {
    let ask = |question: &str| {
        let answer = Command::new("pkg-config").args([question, "rocksdb"]).output().ok()?;
        let text = String::from_utf8(answer.stdout).ok()?;
        answer.status.success().then(|| text.trim().to_owned()).filter(|text| !text.is_empty())
    };
    let version = ask("--modversion")?;
    let directory = PathBuf::from(ask("--variable=libdir")?);
    (fits(&version) && directory.join("librocksdb.so").exists()).then_some(directory)
}

fn fits(version: &str) -> bool {
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_some_and(|version| version >= OLDEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_systems_library_fits_from_the_oldest_version_on() {
        for (version, expected) in
            [("7.8.3", true), ("7.7.9", false), ("9.10.0", true), ("11.8", true), ("8", false), ("", false)]
        {
            assert_eq!(fits(version), expected, "{version}");
        }
    }

    #[test]
    fn functions_that_an_older_library_lacks_become_stubs() {
        let declarations = "struct a;\nextern {\n    pub fn rocksdb_a(\n        b: u8,\n    ) -> u8;\n    pub fn rocksdb_ab();\n}\n";
        assert_eq!(
            with_stubs(declarations, b"\0xrocksdb_ab\0rocksdb_a\0"),
            "struct a;\nextern {\n    pub fn rocksdb_a(\n        b: u8,\n    ) -> u8;\n}\npub unsafe extern \"C\" fn rocksdb_ab() { \
             panic!(\"the system's RocksDB has no rocksdb_ab\") }\n"
        );
        assert_eq!(with_stubs(declarations, b"rocksdb_ab\0rocksdb_a\0"), declarations);
    }
}
