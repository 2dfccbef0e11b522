//! Gives each library of the server the same features in every Cargo command, so that it is compiled once.
//!
//! Cargo chooses a library's features from the packages that a command selects. This crate has no code: it depends on all the
//! libraries, with every feature that the workspace uses. The binary depends on it, and so do the tests of every other crate.
//! `cargo xtask check one-build` says what is missing here.
