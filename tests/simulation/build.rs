//! Compiles `world.c`, which replaces the C library's clock and random number functions.

use std::path::PathBuf;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=src/world.c");
    let out = PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default()).join("world.o");
    let compiler = std::env::var_os("CC").unwrap_or_else(|| "cc".into());
    let done =
        Command::new(compiler).args(["-O2", "-fPIC", "-Wall", "-c", "src/world.c", "-o"]).arg(&out).status();
    if !done.is_ok_and(|status| status.success()) {
        println!("cargo::error=world.c does not compile: is there a C compiler?");
    }
    // Link an object file rather than a library, because its symbols must override the C library's even
    // though nothing references them.
    println!("cargo::rustc-link-arg-bins={}", out.display());
}
