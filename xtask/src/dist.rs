//! `cargo xtask dist`: `althing` with profile-guided optimisation, for `cargo xtask package --binary`.
//!
//! ```text
//!   build that counts ──▶ three members under load ──▶ profile ──▶ build ──▶ target/dist/althing
//! ```
//!
//! The compiler then knows which branches are taken and which functions are worth inlining. What that comes to:
//! `cargo xtask bench peers etcd --althing target/dist/althing`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::command::{cargo_program, output, run, target_dir};
use crate::dev_cluster;

/// What the members do while they are watched: many clients and one, in a hurry and at a steady rate, writes and reads.
const LOADS: [&str; 6] = [
    "put --clients 256 --conns 32 --sequential --total 100000",
    "put --clients 256 --conns 32 --duration 12",
    "range --clients 256 --conns 32 --duration 8",
    "put --clients 300 --conns 300 --rate 3000 --value-size 1024 --duration 10",
    "put --clients 1 --duration 4",
    "range --clients 1 --duration 2",
];

/// Builds it.
///
/// # Errors
/// A build or the load fails, or a tool of the compiler is missing.
pub fn dist() -> anyhow::Result<()> {
    let compiler = Compiler::find()?;
    let dir = target_dir().join("dist");
    let counts = dir.join("counts");
    if counts.exists() {
        fs::remove_dir_all(&counts)?;
    }
    println!("── a build that counts what it does");
    let counting = compiler.build(&dir, &format!("-Cprofile-generate={}", counts.display()))?;
    println!("── three members of it under load");
    put_under_load(&counting, &dir)?;
    let profile = dir.join("althing.profdata");
    run(Command::new(&compiler.profdata).args(["merge", "-o"]).args([&profile, &counts]))?;
    println!("── the build that knows");
    let built = compiler.build(&dir, &format!("-Cprofile-use={}", profile.display()))?;
    let shipped = dir.join("althing");
    fs::copy(built, &shipped)?;
    println!("{}", shipped.display());
    Ok(())
}

/// What is needed of the toolchain.
struct Compiler {
    /// The machine that it runs on, and compiles for.
    host: String,
    /// Merges profiles.
    profdata: PathBuf,
}

impl Compiler {
    fn find() -> anyhow::Result<Compiler> {
        let version = output(Command::new("rustc").arg("-vV"))?;
        let host = version.lines().find_map(|line| line.strip_prefix("host: "));
        let host = host.context("`rustc -vV` names no host")?.to_owned();
        let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
        let profdata =
            Path::new(sysroot.trim()).join("lib/rustlib").join(&host).join("bin").join("llvm-profdata");
        ensure!(profdata.is_file(), "llvm-profdata is missing: rustup component add llvm-tools");
        Ok(Compiler { host, profdata })
    }

    /// Returns where `althing` is. With a target, flags are for the program alone, and not for what runs while it is built.
    fn build(&self, dir: &Path, flags: &str) -> anyhow::Result<PathBuf> {
        let mut cargo = Command::new(cargo_program());
        cargo.args(["build", "--release", "--package", "althing", "--target", &self.host]);
        run(cargo.env("RUSTFLAGS", flags).env("CARGO_TARGET_DIR", dir))?;
        Ok(dir.join(&self.host).join("release/althing"))
    }
}

fn put_under_load(althing: &Path, dir: &Path) -> anyhow::Result<()> {
    dev_cluster::with(althing, &dir.join("data"), |endpoints| {
        LOADS.iter().try_for_each(|load| {
            run(Command::new(althing).args(["--endpoints", endpoints, "bench"]).args(load.split(' ')))
        })
    })
}
