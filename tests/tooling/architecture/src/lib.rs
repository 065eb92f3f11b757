//! Checks the dependency rules of ARCHITECTURE.md and the paths in the docs. The checks are in
//! `tests/`.
