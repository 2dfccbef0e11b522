//! The build script of every crate that has code for tests: planted bugs, the simulator's hooks, fixtures and entry points for fuzzing.
//!
//! It sets `cfg(development)` unless the profile inherits from `release`. A Cargo feature would depend on the packages that a command
//! selects, so each selection would compile the server again, and one of them could put the hooks into a release.

use std::env;

fn main() {
    // Without such a line, Cargo runs the script again after a change to any file of the package, and then rebuilds the library.
    println!("cargo::rerun-if-changed=../../development.rs");
    // Declared here, so that a crate that uses the switch without this script gets a warning.
    println!("cargo::rustc-check-cfg=cfg(development)");
    if env::var_os("PROFILE").is_some_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=development");
    }
}
