//! Running other programs in the workspace's root, so that what they print is what a person would see.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};

/// How often a command in the background is looked after.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The workspace's root.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies in the workspace")
}

/// Where cargo builds.
pub fn target_dir() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// How a program is compiled before it is run.
#[derive(Clone, Copy)]
pub enum Profile {
    /// What users install, what is packaged and what benchmarks measure.
    Release,
    /// As optimised as `Release`, but linked in seconds: for programs that are not measured.
    Tuning,
    /// What `cargo test --workspace` builds.
    Test,
    /// A server that is fast enough for end-to-end tests: `.cargo/server.toml`.
    Server,
    /// A simulator at full speed: `.cargo/simulator.toml`.
    Simulator,
}

impl Profile {
    /// Where its binaries land.
    pub fn dir(self) -> PathBuf {
        target_dir().join(match self {
            Profile::Release => "release",
            Profile::Tuning => "tuning",
            Profile::Test => "debug",
            Profile::Server | Profile::Simulator => "quick/debug",
        })
    }

    /// Builds what `arguments` select.
    ///
    /// # Errors
    /// The build fails.
    pub fn build(self, arguments: &[&str]) -> anyhow::Result<()> {
        let config = match self {
            Profile::Release => return cargo(&[&["build", "--release"], arguments].concat()),
            Profile::Tuning => return cargo(&[&["build", "--profile", "tuning"], arguments].concat()),
            Profile::Test => return cargo(&[&["build", "--workspace"], arguments].concat()),
            Profile::Server => ".cargo/server.toml",
            Profile::Simulator => ".cargo/simulator.toml",
        };
        // As a part of the workspace, a library has the features with which tests have compiled it. Only the programs lie apart:
        // they must not take the place of those that tests run.
        run(Command::new(cargo_program())
            .args(["build", "--workspace", "--config", config])
            .args(arguments)
            .env("CARGO_BUILD_BUILD_DIR", target_dir())
            .env("CARGO_TARGET_DIR", target_dir().join("quick")))
    }
}

/// Runs commands in the time that nobody else wants.
#[derive(Default)]
pub struct Background {
    is_cancelled: AtomicBool,
}

impl Background {
    /// Runs a program in the workspace's root.
    ///
    /// # Errors
    /// It cannot be started, fails, or is cancelled.
    pub fn run(&self, program: &Path, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new("nice");
        command.args(["-n", "19"]).arg(program).args(arguments).current_dir(root());
        let mut child = command.spawn().context("cannot start nice")?;
        while child.try_wait()?.is_none() {
            if self.is_cancelled.load(Ordering::Relaxed) {
                child.kill()?;
            }
            std::thread::sleep(LOOK_EVERY);
        }
        succeeded(&command, child.wait()?)
    }

    /// Ends what runs, and what is begun later.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

/// Runs cargo with these arguments.
///
/// # Errors
/// It cannot be started, or fails.
pub fn cargo(arguments: &[&str]) -> anyhow::Result<()> {
    run(Command::new(cargo_program()).args(arguments))
}

/// The cargo that runs us.
pub fn cargo_program() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Runs a command in the workspace's root.
///
/// # Errors
/// It cannot be started, or fails.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command.current_dir(root()).status();
    let status = status.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    succeeded(command, status)
}

/// Runs a command in the workspace's root, and returns its standard output.
///
/// # Errors
/// It cannot be started, or fails.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.current_dir(root()).stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    succeeded(command, output.status)?;
    Ok(String::from_utf8(output.stdout)?)
}

/// How a command ended, and what it printed to both of its streams.
pub struct Finished {
    pub status: ExitStatus,
    pub output: String,
}

/// Runs a command in the workspace's root, and keeps what it prints while showing it.
///
/// # Errors
/// It cannot be started. That it fails is no error.
pub fn tee(mut command: Command) -> anyhow::Result<Finished> {
    let (mut reader, writer) = io::pipe()?;
    let child = command.current_dir(root()).stdout(writer.try_clone()?).stderr(writer).spawn();
    let mut child = child.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    // It holds the writing end, which must close with the child.
    drop(command);
    let (mut output, mut buffer) = (Vec::new(), [0; 8192]);
    while let count @ 1.. = reader.read(&mut buffer)? {
        io::stdout().write_all(&buffer[..count]).and_then(|()| io::stdout().flush())?;
        output.extend_from_slice(&buffer[..count]);
    }
    Ok(Finished { status: child.wait()?, output: String::from_utf8_lossy(&output).into_owned() })
}

fn succeeded(command: &Command, status: ExitStatus) -> anyhow::Result<()> {
    ensure!(status.success(), "{} ended with {status}", readable(command));
    Ok(())
}

/// The command as a person would type it.
fn readable(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_the_command_as_it_is_typed() {
        let error = run(Command::new("/bin/false").arg("--now")).unwrap_err().to_string();
        assert!(error.starts_with("false --now ended with exit status: 1"), "{error}");
    }

    #[test]
    fn what_runs_in_the_background_tells_how_it_ended_and_can_be_cancelled() {
        let background = Background::default();
        assert!(background.run(Path::new("true"), &[]).is_ok());
        assert!(background.run(Path::new("false"), &[]).is_err());
        background.cancel();
        assert!(background.run(Path::new("sleep"), &["60"]).is_err());
    }

    #[test]
    fn both_streams_of_a_failing_command_are_kept() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo out; echo err >&2; exit 3"]);
        let finished = tee(command).unwrap();
        assert_eq!((finished.status.code(), finished.output.as_str()), (Some(3), "out\nerr\n"));
    }

    #[test]
    fn the_root_is_the_workspaces() {
        assert!(root().join("Cargo.lock").is_file());
    }
}
