//! This package has no code. It depends on every library of the workspace, and the tests of every package depend on it.
//!
//! Cargo chooses the features of a library from the packages that a command names. Without this package,
//! `cargo test -p relais-core` would compile its own variant of many libraries, and of all that uses them.
