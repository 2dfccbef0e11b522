//! A reader's shell: an empty directory outside the checkout, with the programs that a page needs on its `PATH`.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::process::{Process, log_tail, with_log};
use cluster::wait;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use super::examples::Example;

/// For all examples of one page.
const LIMIT: Duration = Duration::from_secs(300);

pub(crate) struct Shell {
    dir: TempDir,
    search_path: String,
}

impl Shell {
    /// `programs` get the given names, and `python` is the interpreter of a virtual environment.
    pub fn new(programs: &[(&str, PathBuf)], python: &Path) -> anyhow::Result<Shell> {
        let dir = tempfile::tempdir()?;
        for (name, program) in programs {
            std::os::unix::fs::symlink(program, dir.path().join(name))?;
        }
        let (python_dir, inherited) = (python.with_file_name(""), std::env::var("PATH")?);
        let search_path = format!("{}:{}:{inherited}", dir.path().display(), python_dir.display());
        Ok(Shell { dir, search_path })
    }

    /// Creates an empty directory for commands to run in.
    pub fn new_home(&self) -> anyhow::Result<PathBuf> {
        Ok(tempfile::tempdir_in(&self.dir)?.keep())
    }

    /// Starts one command that keeps running, as in another terminal, and waits for the output that the page shows.
    pub fn start_in(&self, home: &Path, example: &Example) -> anyhow::Result<Process> {
        let (mut process, log) = self.spawn(home, &format!("exec {}", example.commands))?;
        let started = wait::until("the command prints what the page shows", || {
            ensure!(!process.has_ended()?, "{} has ended", example.commands.trim());
            Ok(example.check(&read(&log)).is_ok())
        });
        with_log(&log, started).map(|()| process)
    }

    /// Runs `examples` in one Bash. Each command must succeed, and each example print what the page shows.
    pub fn run(&self, examples: &[Example]) -> anyhow::Result<()> {
        self.run_in(&self.new_home()?, examples)
    }

    /// As [`Shell::run`], in a given directory.
    pub fn run_in(&self, home: &Path, examples: &[Example]) -> anyhow::Result<()> {
        ensure!(!examples.is_empty(), "the page has no example");
        let results = tempfile::tempdir()?;
        let file = |index: usize, kind: &str| results.path().join(format!("{index}.{kind}"));
        let mut script = "trap 'echo \"failed: $BASH_COMMAND\"' ERR\n".to_owned();
        for (index, Example { commands, .. }) in examples.iter().enumerate() {
            let (output, done) = (file(index, "out"), file(index, "done"));
            script += &format!("exec >>'{}' 2>&1\n{commands}touch '{}'\n", output.display(), done.display());
        }
        let (mut process, _) = self.spawn(home, &script)?;
        let ended = wait::within(LIMIT, "the examples end", || Ok(process.has_ended()?.then_some(())));
        // Ends the background jobs, if there are any.
        signal(&process, Signal::KILL).ok();
        for (index, example) in examples.iter().enumerate() {
            let (commands, output) = (&example.commands, file(index, "out"));
            ensure!(file(index, "done").exists(), "{commands}did not finish:\n{}", log_tail(&output));
            example.check(&read(&output))?;
        }
        ended
    }

    fn spawn(&self, home: &Path, script: &str) -> anyhow::Result<(Process, PathBuf)> {
        let mut bash = Command::new("bash");
        // Variables such as ALTHING_ENDPOINTS would send the examples to the developer's own cluster.
        bash.env_clear().env("PATH", &self.search_path).env("HOME", home);
        Process::logged(self.dir.path(), bash.args(["-euc", script]).current_dir(home).process_group(0))
    }
}

/// Sends Ctrl-C to a command of [`Shell::start_in`], and waits for its end.
pub(crate) fn interrupt(mut process: Process) -> anyhow::Result<()> {
    signal(&process, Signal::INT)?;
    wait::until("the command ends after Ctrl-C", || process.has_ended())
}

fn signal(leader: &Process, signal: Signal) -> anyhow::Result<()> {
    Ok(kill_process_group(Pid::from_raw(leader.id() as i32).context("no process id")?, signal)?)
}

fn read(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::super::examples::parse;
    use super::*;

    #[test]
    fn examples_share_variables_and_fail_on_an_error_or_other_output() {
        let shell = Shell::new(&[], Path::new("/usr/bin/python3")).unwrap();
        let run = |first: &str| {
            shell.run(&parse(&format!("```sh\n{first}\n```\n```sh\necho $a\n```\n```text\n1\n```")))
        };
        run("a=1").unwrap();
        assert!(run("a=2").unwrap_err().to_string().contains("the page shows \"1\""));
        assert!(run("false\na=1").unwrap_err().to_string().contains("failed: false"));
        assert!(shell.run(&[]).is_err());
    }
}
