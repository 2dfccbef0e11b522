//! Running other programs in the workspace's root, so that what they print is what a person would see.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Context, ensure};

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
    /// What `cargo run` and `cargo test` build, and every harness.
    Development,
    /// What `cargo install` builds. Packages add a profile to it.
    Release,
    /// Optimised and incremental: for campaigns, and for programs that generate measured load.
    Tuning,
}

impl Profile {
    /// Where its binaries land.
    pub fn dir(self) -> PathBuf {
        target_dir().join(match self {
            Profile::Development => "debug",
            Profile::Release => "release",
            Profile::Tuning => "tuning",
        })
    }

    /// Builds these programs. The release is the server alone, so it takes none.
    ///
    /// # Errors
    /// The build fails.
    pub fn build(self, programs: &[&str]) -> anyhow::Result<()> {
        run(&mut self.command(programs))
    }

    /// The call of Cargo that builds these programs.
    pub fn command(self, programs: &[&str]) -> Command {
        // As a part of the workspace, a library has the same features for every program.
        let mut arguments = match self {
            Profile::Development => vec!["build", "--workspace"],
            Profile::Release => vec!["build", "--release"],
            Profile::Tuning => vec!["build", "--profile", "tuning", "--workspace"],
        };
        arguments.extend(programs.iter().flat_map(|program| ["--bin", program]));
        let mut cargo = Command::new(cargo_program());
        cargo.args(arguments);
        cargo
    }
}

/// Lets a command run as if it were typed in the workspace's root, unless it has a directory of its own.
///
/// `cargo run` describes this package in variables. Build scripts watch some of them, so a Cargo that inherited them would
/// compile libraries again.
pub fn prepare(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            command.env_remove(name);
        }
    }
    if command.get_current_dir().is_none() {
        command.current_dir(root());
    }
    command
}

/// Runs a command without showing its output.
pub fn succeeds(command: &mut Command) -> bool {
    prepare(command).output().is_ok_and(|output| output.status.success())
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
    let status = prepare(command).status();
    let status = status.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    succeeded(command, status)
}

/// Runs a command in the workspace's root, and returns its standard output.
///
/// # Errors
/// It cannot be started, or fails.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = prepare(command).stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    succeeded(command, output.status)?;
    Ok(String::from_utf8(output.stdout)?)
}

/// The SHA-256 of a file, in hexadecimal.
///
/// # Errors
/// It cannot be read.
pub fn sha256(file: &Path) -> anyhow::Result<String> {
    let words: &[&str] = if cfg!(target_os = "macos") { &["shasum", "-a", "256"] } else { &["sha256sum"] };
    let printed = output(Command::new(words[0]).args(&words[1..]).stdin(File::open(file)?))?;
    Ok(printed.split(' ').next().context("sha256sum printed nothing")?.to_owned())
}

/// Today's date in UTC, as in `2026-01-31`.
///
/// # Errors
/// `date` fails.
pub fn today() -> anyhow::Result<String> {
    Ok(output(Command::new("date").args(["-u", "+%Y-%m-%d"]))?.trim_end().to_owned())
}

/// Replaces a file in one step, so that an interruption leaves the old text or the new one.
///
/// # Errors
/// It cannot be written.
pub fn replace_file(path: &Path, text: &str) -> anyhow::Result<()> {
    let draft = path.with_extension(format!("{}.tmp", std::process::id()));
    fs::write(&draft, text)
        .and_then(|()| fs::rename(&draft, path))
        .with_context(|| format!("cannot write {}", path.display()))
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
    let child = prepare(&mut command).stdout(writer.try_clone()?).stderr(writer).spawn();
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
        let error = run(Command::new("/usr/bin/false").arg("--now")).unwrap_err().to_string();
        assert!(error.starts_with("false --now ended with exit status: 1"), "{error}");
    }

    #[test]
    fn the_variables_that_describe_this_package_are_not_passed_on() {
        let variables = output(&mut Command::new("env")).unwrap();
        assert!(!variables.contains("CARGO_PKG_NAME=") && !variables.contains("CARGO_MANIFEST_DIR="));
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
