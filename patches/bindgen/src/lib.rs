//! A replacement for the `bindgen` crate in the build script of `librocksdb-sys`. The published crate needs
//! libclang, which many machines lack. With this one, a C++ compiler is enough to build Warren.
//!
//! `update.sh` generates the bindings in advance, for one version of RocksDB's header. If the system has a
//! compatible RocksDB, the build links against it, which saves 15 minutes on two cores. Set
//! `ROCKSDB_COMPILE=1` to compile RocksDB anyway.
//!
//! Only the API that `librocksdb-sys` 0.19 uses is provided.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fmt, fs, io};

/// The pregenerated bindings. Their first line names the RocksDB version.
const DECLARATIONS: &str = include_str!("rocksdb.rs.in");
/// The size in bytes of the header from which the bindings were generated.
const HEADER_BYTES: usize = 292_033;
/// The oldest RocksDB version in which the functions that Warren calls have their current signatures.
/// `tests/architecture` compares them with the system's header.
const OLDEST: (u32, u32) = (7, 8);

/// The options that `librocksdb-sys` sets for generating bindings.
#[derive(Debug, Default)]
pub struct Builder {
    header: String,
}

impl Builder {
    /// Sets the header.
    #[must_use]
    pub fn header(self, header: impl Into<String>) -> Self {
        Self { header: header.into() }
    }

    /// Does nothing, because the bindings were generated with this option already.
    #[must_use]
    pub fn derive_debug(self, _: bool) -> Self {
        self
    }

    /// See [`Self::derive_debug`].
    #[must_use]
    pub fn blocklist_type(self, _: impl AsRef<str>) -> Self {
        self
    }

    /// See [`Self::derive_debug`].
    #[must_use]
    pub fn ctypes_prefix(self, _: impl Into<String>) -> Self {
        self
    }

    /// See [`Self::derive_debug`].
    #[must_use]
    pub fn size_t_is_usize(self, _: bool) -> Self {
        self
    }

    /// Returns the bindings, and chooses which RocksDB library to link.
    ///
    /// # Errors
    /// Returns [`OtherHeader`] if the bindings were generated from a different header.
    pub fn generate(self) -> Result<Bindings, OtherHeader> {
        let found = fs::read(&self.header).map_or(0, |header| header.len());
        if found != HEADER_BYTES {
            return Err(OtherHeader { header: self.header, found });
        }
        println!("cargo:rerun-if-env-changed=ROCKSDB_COMPILE");
        let Some(library) = system_library() else { return Ok(Bindings(DECLARATIONS.to_owned())) };
        if let Some(folder) = library.parent() {
            env::set_var("ROCKSDB_LIB_DIR", folder);
        }
        let library = fs::read(&library).unwrap_or_default();
        let names = names_in(&library);
        Ok(Bindings(with_stubs(DECLARATIONS, |name| names.contains(name.as_bytes()))))
    }
}

/// Returns the library's null-terminated strings that look like RocksDB function names.
fn names_in(library: &[u8]) -> HashSet<&[u8]> {
    library.split(|octet| *octet == 0).filter(|name| name.starts_with(b"rocksdb_")).collect()
}

/// Replaces each function that an older library lacks with a stub that aborts with an explanation. The
/// `rocksdb` crate refers to some of them in the destructors of types that only newer libraries can create.
fn with_stubs(declarations: &str, is_there: impl Fn(&str) -> bool) -> String {
    const BEGIN: &str = "    pub fn ";
    let mut parts = declarations.split(BEGIN);
    let (mut kept, mut stubs) = (parts.next().unwrap_or_default().to_owned(), String::new());
    for part in parts {
        let name = part.split('(').next().unwrap_or_default();
        match part.split_once(';') {
            Some((signature, rest)) if !is_there(name) => {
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

/// Returns the system's RocksDB if it is compatible and may be linked.
fn system_library() -> Option<PathBuf> {
    let is_chosen = |name| env::var_os(name).is_some();
    if is_chosen("ROCKSDB_COMPILE") || is_chosen("ROCKSDB_LIB_DIR") || env::var("HOST") != env::var("TARGET")
    {
        return None;
    }
    let ask = |question: &str| {
        let answer = Command::new("pkg-config").args([question, "rocksdb"]).output().ok()?;
        let text = String::from_utf8(answer.stdout).ok()?;
        answer.status.success().then(|| text.trim().to_owned()).filter(|text| !text.is_empty())
    };
    let version = ask("--modversion")?;
    let library = Path::new(&ask("--variable=libdir")?).join("librocksdb.so");
    (fits(&version) && library.exists()).then_some(library)
}

fn fits(version: &str) -> bool {
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_some_and(|version| version >= OLDEST)
}

/// The generated bindings.
#[derive(Debug)]
pub struct Bindings(String);

impl Bindings {
    /// Writes the bindings to a file.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write_to_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        fs::write(path, &self.0)
    }
}

/// The error returned when the header and the bindings are for different RocksDB versions.
#[derive(Debug)]
pub struct OtherHeader {
    header: String,
    found: usize,
}

impl fmt::Display for OtherHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { header, found } = self;
        write!(
            f,
            "{header} has {found} bytes instead of {HEADER_BYTES}: run patches/bindgen/update.sh for it"
        )
    }
}

impl std::error::Error for OtherHeader {}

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
        let declarations =
            "struct a;\nextern {\n    pub fn rocksdb_a(\n        b: u8,\n    ) -> u8;\n    pub fn rocksdb_ab();\n}\n";
        let names = names_in(b"\0xrocksdb_ab\0rocksdb_a\0");
        assert_eq!(
            with_stubs(declarations, |name| names.contains(name.as_bytes())),
            "struct a;\nextern {\n    pub fn rocksdb_a(\n        b: u8,\n    ) -> u8;\n}\npub unsafe extern \"C\" fn rocksdb_ab() { \
             panic!(\"the system's RocksDB has no rocksdb_ab\") }\n"
        );
        assert_eq!(with_stubs(DECLARATIONS, |_| true), DECLARATIONS);
    }

    #[test]
    fn declarations_are_refused_for_another_header() {
        let refused = Builder::default().header("Cargo.toml").generate().unwrap_err().to_string();
        assert!(refused.contains("Cargo.toml has ") && refused.contains("update.sh"), "{refused}");
    }
}
