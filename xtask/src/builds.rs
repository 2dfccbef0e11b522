//! The programs that checks and commands run, and the build that makes each.

use std::path::PathBuf;
use std::sync::OnceLock;

use crate::command::{self, Profile};
use crate::needs::Need;
use crate::{dist, platforms, released};

/// What makes one program or several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    /// The development build of the server, and `e2e`.
    Development,
    /// The programs of `cargo test`.
    Tests,
    /// Another program of the development build.
    Harness(&'static str),
    /// The example shop without databases, in the workspace of `clients/rust`.
    Shop,
    /// The programs of `testing/sim-campaigns`, optimised.
    Simulator,
    /// Another program, optimised.
    Tuned(&'static str),
    /// The server of `cargo build --release`.
    Release,
    /// The server as it is packaged: the release build, guided by a profile.
    Dist,
    /// The server at the commit of a release.
    Released(&'static str),
    /// The development build of the server and of `recordings` for aarch64 Linux. Its programs start in an emulator.
    Aarch64,
}

/// A file that a build makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Program {
    pub build: Build,
    pub file: &'static str,
}

pub const ALTHING: Program = Program { build: Build::Development, file: "althing" };
pub const E2E: Program = Program { build: Build::Development, file: "e2e" };
pub const SHOP: Program = Program { build: Build::Shop, file: "shop" };
pub const BENCH: Program = Program::harness("bench");
pub const NEMESIS: Program = Program::harness("nemesis");
pub const PLANTED_SERVER: Program = Program::harness("planted-server");
pub const SIM: Program = Program { build: Build::Simulator, file: "sim" };
pub const BUGBANK: Program = Program { build: Build::Simulator, file: "bugbank" };
const KNOWN_SEEDS: Program = Program::harness("known-seeds");
pub const TUNED_KNOWN_SEEDS: Program = Program { build: Build::Simulator, file: "known-seeds" };
const EXPLOREBANK: Program = Program { build: Build::Simulator, file: "explorebank" };
pub const SIM_CLUSTER: Program = Program::tuned("sim-cluster");
pub const TUNED_BENCH: Program = Program::tuned("bench");
pub const RELEASE: Program = Program { build: Build::Release, file: "althing" };
pub const DIST: Program = Program { build: Build::Dist, file: "althing" };
const RECORDINGS: Program = Program::harness("recordings");
const TRAINING: Program = Program::harness(dist::TRAINER);

/// Where the scripts in `testing/e2e/clients` build the workspace of `clients/rust`.
const CLIENTS_TARGET_DIR: &str = "target/clients";

/// The directory of `check --programs`, in the process of a job.
pub static GIVEN_DIR: OnceLock<PathBuf> = OnceLock::new();

impl Build {
    /// Whether `check --programs` may replace it. A row that asks for any other build is about that very build.
    pub fn can_be_given(self) -> bool {
        matches!(self, Build::Development | Build::Harness(_) | Build::Simulator | Build::Tuned(_))
    }

    pub fn name(self) -> &'static str {
        match self {
            Build::Development => "development",
            Build::Tests => "tests",
            Build::Shop => "shop",
            Build::Simulator => "simulator",
            Build::Release => "release",
            Build::Dist => "dist",
            Build::Aarch64 => "aarch64",
            Build::Harness(name) | Build::Tuned(name) | Build::Released(name) => name,
        }
    }

    /// What the machine must have before [`Build::make`].
    pub fn needs(self) -> &'static [Need] {
        if self == Build::Aarch64 { platforms::AARCH64_NEEDS } else { &[] }
    }

    /// Builds it. Only [`Build::Tests`] takes `test_arguments`, with which Cargo would run the tests.
    ///
    /// # Errors
    /// The build fails.
    pub fn make(self, test_arguments: &[String]) -> anyhow::Result<()> {
        match self {
            Build::Development => Profile::Development.build(&[ALTHING.file, E2E.file]),
            Build::Tests => {
                let arguments: Vec<&str> = test_arguments.iter().map(String::as_str).collect();
                command::cargo(&[&arguments[..], &["--no-run"]].concat())
            }
            Build::Harness(file) => Profile::Development.build(&[file]),
            Build::Shop => command::cargo(&[
                "build",
                "--locked",
                "--manifest-path=clients/rust/Cargo.toml",
                "--target-dir",
                CLIENTS_TARGET_DIR,
                "--package=shop",
                "--package=coordination",
            ]),
            Build::Simulator => {
                Profile::Tuning.build(&[SIM, BUGBANK, TUNED_KNOWN_SEEDS, EXPLOREBANK].map(|it| it.file))
            }
            Build::Tuned(file) => Profile::Tuning.build(&[file]),
            Build::Release => Profile::Release.build(&[]),
            Build::Dist => dist::build(),
            Build::Released(commit) => released::build(commit),
            Build::Aarch64 => platforms::build_aarch64(&[ALTHING.file, RECORDINGS.file]),
        }
    }
}

impl Program {
    const fn harness(file: &'static str) -> Program {
        Program { build: Build::Harness(file), file }
    }

    const fn tuned(file: &'static str) -> Program {
        Program { build: Build::Tuned(file), file }
    }

    /// The program that a word such as `$e2e` stands for in the table of checks.
    pub fn named(word: &str) -> Option<Program> {
        match word.strip_prefix('$')? {
            "release" => Some(RELEASE),
            "recordings" => Some(RECORDINGS),
            "recordings-aarch64" => Some(Program { build: Build::Aarch64, ..RECORDINGS }),
            "althing-aarch64" => Some(Program { build: Build::Aarch64, ..ALTHING }),
            "latest" => Some(Program { build: Build::Released(released::LATEST), file: "althing" }),
            file => {
                [ALTHING, E2E, BENCH, NEMESIS, SIM, BUGBANK, KNOWN_SEEDS, EXPLOREBANK, SIM_CLUSTER, TRAINING]
                    .into_iter()
                    .find(|program| program.file == file)
            }
        }
    }

    /// Where it is once it has been built.
    pub fn path(self) -> PathBuf {
        if let Some(dir) = GIVEN_DIR.get()
            && self.build.can_be_given()
        {
            return dir.join(self.file);
        }
        let profile = match self.build {
            Build::Development | Build::Tests | Build::Harness(_) => Profile::Development,
            Build::Simulator | Build::Tuned(_) => Profile::Tuning,
            Build::Release => Profile::Release,
            Build::Shop => return command::root().join(CLIENTS_TARGET_DIR).join("debug").join(self.file),
            Build::Dist => return dist::path(),
            Build::Released(commit) => return released::path(commit),
            Build::Aarch64 => return platforms::launcher(self.file),
        };
        profile.dir().join(self.file)
    }

    /// Builds it, and returns where it is.
    ///
    /// # Errors
    /// The build fails.
    pub fn built(self) -> anyhow::Result<PathBuf> {
        self.build.make(&[])?;
        Ok(self.path())
    }
}
