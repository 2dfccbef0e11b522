//! Other platforms, checked from x86-64 Linux. The build for aarch64 Linux runs in an emulator, and macOS is only type-checked.
//!
//! Both use the oldest Rust that `Cargo.toml` allows, so that version needs no build of its own.
//! The emulator keeps the host's memory ordering, so it cannot show an atomic operation that is too weak for ARM.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;
use report::escape::shell_word;

use crate::command::{root, run, target_dir, tee};
use crate::needs::{self, AARCH64_LINUX, AARCH64_MACOS, Need};

const CROSS_COMPILER: &str = "aarch64-linux-gnu-gcc";

/// The core is that of common ARM servers. QEMU's default has pointer authentication, which is slow to emulate.
const EMULATOR: &str = "qemu-aarch64 -cpu neoverse-n1 -L /usr/aarch64-linux-gnu";

/// The crates that define stored bytes, and the system calls below them. The rows `cpus` replay the recordings.
const EMULATED_CRATES: &str =
    "types storage state-machine etcd-machine redis-machine zookeeper-machine os disk journal encryption";

/// The tests of these crates that take over half a second of CPU time even without an emulator. They are skipped.
const SLOW_TESTS: &str = include_str!("platforms/slow-tests.txt");

pub const AARCH64_NEEDS: &[Need] = &[
    Need::X86_64,
    Need::OldestRust,
    Need::Tool(CROSS_COMPILER, "gcc-aarch64-linux-gnu"),
    Need::Package("libc6-dev-arm64-cross"),
    Need::Tool("qemu-aarch64", "qemu-user"),
];

/// The script that starts an aarch64 program in the emulator. That program cannot start itself again, as `althing dev` would.
pub fn launcher(program: &str) -> PathBuf {
    dir().join(format!("{program}-aarch64"))
}

/// Makes the development build of these programs for aarch64 Linux, and a [`launcher`] for each.
///
/// # Errors
/// The build fails.
pub fn build_aarch64(programs: &[&str]) -> anyhow::Result<()> {
    let selection = programs.iter().flat_map(|program| ["--bin", program]);
    run(cargo_for_aarch64("build").args(["--keep-going", "--workspace"]).args(selection))?;
    for program in programs {
        let binary = dir().join(AARCH64_LINUX).join("debug").join(program);
        let script = format!("#!/bin/sh\nexec {EMULATOR} {} \"$@\"\n", shell_word(binary.display()));
        fs::write(launcher(program), script)?;
        fs::set_permissions(launcher(program), Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Runs the tests of [`EMULATED_CRATES`] in the emulator.
///
/// # Errors
/// A test fails.
pub fn test_aarch64() -> anyhow::Result<()> {
    let packages = EMULATED_CRATES.split_whitespace().flat_map(|name| ["--package", name]);
    let skips = SLOW_TESTS.lines().flat_map(|name| ["--skip", name]);
    run(cargo_for_aarch64("test").args(["--no-fail-fast", "--tests"]).args(packages).arg("--").args(skips))
}

/// Type-checks the workspace and the Rust library for macOS, with their tests. No C is compiled, and nothing is linked or run.
///
/// # Errors
/// The compiler reports an error or a warning.
pub fn check_macos() -> anyhow::Result<()> {
    for selection in ["--workspace", "--manifest-path=clients/rust/Cargo.toml"] {
        let mut cargo = oldest_cargo("check", AARCH64_MACOS);
        cargo.args(["--keep-going", "--all-targets", "--color=never", selection]);
        cargo.env("CC_aarch64_apple_darwin", root().join("xtask/src/platforms/stub-cc.sh"));
        // Without these, build scripts would ask Xcode.
        cargo.env("SDKROOT", dir()).env("MACOSX_DEPLOYMENT_TARGET", "11.0");
        let finished = tee(cargo)?;
        ensure!(finished.status.success(), "`cargo check {selection}` fails for macOS");
        // With `-D warnings`, the first crate that warns would hide the faults of all that import it.
        let has_warning = finished.output.lines().any(|line| line.starts_with("warning"));
        ensure!(!has_warning, "`cargo check {selection}` warns for macOS");
    }
    Ok(())
}

fn cargo_for_aarch64(verb: &str) -> Command {
    let mut cargo = oldest_cargo(verb, AARCH64_LINUX);
    cargo.env("CC_aarch64_unknown_linux_gnu", CROSS_COMPILER);
    cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", CROSS_COMPILER);
    cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", EMULATOR);
    cargo
}

fn oldest_cargo(verb: &str, target: &str) -> Command {
    let toolchain = needs::oldest_rust_dir();
    let mut cargo = Command::new(toolchain.join("bin/cargo"));
    cargo.args([verb, "--locked", "--target", target, "--target-dir"]).arg(dir());
    cargo.env("RUSTC", toolchain.join("bin/rustc")).env("CARGO_INCREMENTAL", "0");
    cargo
}

/// One directory for both targets, which share the build scripts and procedural macros.
fn dir() -> PathBuf {
    target_dir().join("platforms")
}
