//! The gate: what must hold before a change lands. Longer checks are in [`crate::full`].
//!
//! The server is compiled once, by `cargo test`, and the real-process tests run that build. Tests wait for much of their time and
//! a simulation depends on its seed alone, so simulations run beside the tests at the lowest priority.

use std::process::Command;
use std::thread;

use crate::command::{self, Background, Profile, cargo};
use crate::simulation::{self, SeedBudget};
use crate::steps::Steps;
use crate::tasks::Simulator;
use crate::{book, deny, docs, layers, package, suites, web};

const SEEDS: SeedBudget =
    SeedBudget { default_protocol: 500, other_protocols: 300, byzantine: 200, algorithms: 100 };

/// Runs all steps.
///
/// # Errors
/// The first that fails.
pub fn run() -> anyhow::Result<()> {
    Steps::timed(|steps| {
        steps.run("formatting", || cargo(&["fmt", "--all", "--check"]))?;
        steps.run("documents", docs::check)?;
        steps.run("links", book::check)?;
        steps.run("layering", layers::check)?;
        steps.run("lints", lints)?;
        steps.run("web", web::check)?;
        steps.run("dependencies", deny::run)?;
        steps.run("build", || Profile::Test.build(&["--bins", "--tests"]))?;
        let background = Background::default();
        thread::scope(|scope| {
            let simulated = scope.spawn(|| simulations(steps, &background));
            let tested = tests(steps);
            if tested.is_err() {
                background.cancel();
            }
            tested.and(simulated.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    })
}

/// Clippy runs twice: without the planted bugs, as the code ships, and with them, as the tests that plant them compile it.
fn lints() -> anyhow::Result<()> {
    let clippy = |packages: &[&str]| {
        cargo(&[&["clippy", "--all-targets"], packages, &["--", "--deny", "warnings"]].concat())
    };
    let planting = ["sim-consensus", "sim-algorithms", "node"];
    let each = |flag| planting.into_iter().flat_map(move |name| [flag, name]).collect::<Vec<_>>();
    clippy(&[&["--workspace", "--features", "stock-client/etcd-client"], &each("--exclude")[..]].concat())?;
    clippy(&each("--package"))?;
    command::run(Command::new("shellcheck").args(package::MAINTAINER_SCRIPTS))
}

/// The suites come first because they need no cargo, whose lock the simulator's build holds meanwhile.
fn tests(steps: &Steps) -> anyhow::Result<()> {
    suites::run(steps)?;
    steps.run("browser", || web::smoke_test(&Profile::Test.dir().join("althing")))?;
    steps.run("cargo test --workspace", || cargo(&["test", "--workspace"]))
}

fn simulations(steps: &Steps, background: &Background) -> anyhow::Result<()> {
    let simulator = steps.run("meanwhile: simulator build", Simulator::build)?;
    steps.run("meanwhile: planted bugs", || background.run(&simulator.known_seeds, &[]))?;
    steps.run("meanwhile: seeds", || simulation::run_seeds(&simulator.sim, &SEEDS, background).map(drop))
}
