//! Links the first of these libraries:
//!
//! 1. the one in `ROCKSDB_LIB_DIR`, statically if `ROCKSDB_STATIC` is set;
//! 2. the system's, if it is compatible;
//! 3. one that `compile.sh` builds. `ROCKSDB_COMPILE=1` forces this.

mod system;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

/// The pregenerated bindings. Their first line names the RocksDB version.
const BINDINGS: &str = include_str!("../bindings.rs.in");

fn main() -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let is_native = env::var("HOST")? == env::var("TARGET")?;
    let must_compile = variable("ROCKSDB_COMPILE").is_some_and(|value| !matches!(&*value, "0" | "false"));
    let existing = match variable("ROCKSDB_LIB_DIR") {
        _ if must_compile => None,
        Some(directory) => Some((directory.into(), variable("ROCKSDB_STATIC").is_some())),
        None => system::directory().filter(|_| is_native).map(|directory| (directory, false)),
    };
    let (directory, is_static): (PathBuf, bool) = match existing {
        Some(library) => library,
        None => (compile(&out, is_native)?, true),
    };
    let bindings = if is_static {
        BINDINGS.to_owned()
    } else {
        let path = directory.join("librocksdb.so");
        let library =
            fs::read(&path).map_err(|error| format!("failed to read {}: {error}", path.display()))?;
        system::with_stubs(BINDINGS, &library)
    };
    fs::write(out.join("bindings.rs"), bindings)?;
    println!("cargo:rustc-link-search=native={}", directory.display());
    println!("cargo:rustc-link-lib={}=rocksdb", if is_static { "static" } else { "dylib" });
    println!("cargo:rustc-link-lib=dylib={}", variable("CXXSTDLIB").as_deref().unwrap_or("stdc++"));
    Ok(())
}

fn variable(name: &str) -> Option<String> {
    println!("cargo:rerun-if-env-changed={name}");
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Compiles RocksDB and returns the library's directory.
fn compile(out: &Path, is_native: bool) -> Result<PathBuf, Box<dyn Error>> {
    let mut script = Command::new("bash");
    script.arg("compile.sh").stderr(Stdio::inherit());
    if !is_native {
        script.arg(env::var("TARGET")?.replace("-unknown-", "-"));
    }
    // Without a cache, as under `cargo install`, the build leaves nothing outside its own directory.
    script.env("WARREN_CACHE", env::var_os("WARREN_CACHE").unwrap_or_else(|| out.into()));
    let output = script.output().map_err(|error| format!("failed to run bash: {error}"))?;
    if !output.status.success() {
        return Err("failed to compile RocksDB: install its development package, 7.8 or later".into());
    }
    Ok(String::from_utf8(output.stdout)?.trim_end().into())
}

#[test]
fn the_bindings_are_for_this_packages_version() {
    let (_, version) = env!("CARGO_PKG_VERSION").split_once('+').unwrap();
    assert!(BINDINGS.starts_with(&format!("/* From RocksDB {version},")), "run update.sh");
}
