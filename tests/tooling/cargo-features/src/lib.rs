//! Keeps the features of third-party crates the same in partial and full builds.
//!
//! Cargo resolves features from the selected packages only. `cargo test -p warren-links` would therefore compile
//! tokio, and everything that depends on it, a second time. This package enables the missing features, and
//! `./warren.sh build` and `./warren.sh unit` select it together with the package that they build.
