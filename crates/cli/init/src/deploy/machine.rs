//! A member's machine: the calls to the functions of `remote.sh`, and their answers.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use report::escape::shell_word;
use report::failure::Failure;

use super::plan::Plan;
use super::ssh::Ssh;
use crate::CONFIGURATION;
use crate::bundle::{Bundle, digest};

const FUNCTIONS: &str = concat!(include_str!("remote.sh"), include_str!("service.sh"));
/// These four are as in `remote.sh`.
const STAGED: &str = "/etc/althing.stage/new/";
const STAGED_CONFIGURATION: &str = "/etc/althing.stage/check.yaml";
const ANSWER: &str = "althing-answer:";
const MISSING: &str = "-";
/// The last answer of every script.
const DONE: &str = "done";
/// For a login and a script, which may have to wait a minute for another deployment.
const TIME_LIMIT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
pub struct Machine<'a> {
    /// A host name, so `ssh` cannot take it for an option.
    pub name: &'a str,
    pub ssh: &'a Ssh,
}

struct Reply {
    answers: Vec<String>,
    warnings: Vec<String>,
}

impl Machine<'_> {
    /// The installed versions of the files in `wanted`.
    pub fn read(self, wanted: &Bundle) -> Result<Bundle, Failure> {
        let calls: String = wanted.0.keys().map(|path| format!("show_file {}\n", shell_word(path))).collect();
        let answers = self.run("cannot read its files", &calls)?.answers;
        let mut installed = Bundle::default();
        for (path, answer) in wanted.0.keys().zip(answers).filter(|(_, answer)| answer != MISSING) {
            let bytes = BASE64_STANDARD.decode(answer).map_err(|error| {
                Failure::new(format_args!("{}: /etc/{path} arrived damaged: {error}", self.name))
            })?;
            installed.0.insert(path.clone(), bytes);
        }
        Ok(installed)
    }

    /// Checks the new files without installing them.
    pub fn check(self, plan: &Plan) -> Result<(), Failure> {
        self.run("the check of the new files failed, so nothing was installed", &staging(plan)).map(drop)
    }

    /// Checks and installs the new files, unless the machine has changed since it was read. Returns the check's warnings.
    pub fn install(self, plan: &Plan) -> Result<Vec<String>, Failure> {
        Ok(self.run("the installation did not finish", &(staging(plan) + "swap\n"))?.warnings)
    }

    /// Whether systemd neither runs the member nor tries to.
    pub fn is_stopped(self) -> Result<bool, Failure> {
        let answers = self.run("cannot ask systemd", "show_state\n")?.answers;
        Ok(answers.iter().any(|state| state == "inactive" || state == "failed"))
    }

    /// Returns when systemd calls the member ready.
    pub fn restart(self, wait: Duration) -> Result<(), Failure> {
        self.run_within(
            wait.saturating_add(TIME_LIMIT),
            "the restart failed",
            &format!("restart {}\n", wait.as_secs().max(1)),
        )
        .map(drop)
    }

    fn run(self, on_failure: &str, calls: &str) -> Result<Reply, Failure> {
        self.run_within(TIME_LIMIT, on_failure, calls)
    }

    fn run_within(self, limit: Duration, on_failure: &str, calls: &str) -> Result<Reply, Failure> {
        let failure = |why: &str| Failure::new(format_args!("{}: {on_failure}: {why}", self.name));
        // A shell runs nothing of a group that has arrived in part.
        let script = format!("{{\n{FUNCTIONS}{calls}answer {DONE}\n}} </dev/null\n");
        let output =
            self.ssh.run(self.name, script, limit).map_err(|error| failure(&format!("ssh: {error}")))?;
        let errors = String::from_utf8_lossy(&output.stderr)
            .replace(STAGED, "/etc/")
            .replace(STAGED_CONFIGURATION, &format!("/etc/{CONFIGURATION}"));
        let mut answers = lines_after(ANSWER, &String::from_utf8_lossy(&output.stdout));
        if output.status.success() && answers.pop().as_deref() == Some(DONE) {
            return Ok(Reply { answers, warnings: lines_after("warning: ", &errors) });
        }
        let lines: Vec<_> = errors.trim().lines().map(|line| line.trim_start_matches("error: ")).collect();
        Err(match lines.is_empty() {
            true => failure(&format!("ssh ended early ({})", output.status)),
            false => failure(&lines.join("\n")),
        })
    }
}

fn lines_after(prefix: &str, text: &str) -> Vec<String> {
    text.lines().filter_map(|line| line.strip_prefix(prefix)).map(str::to_owned).collect()
}

/// The calls that stage and check a plan's files.
fn staging(plan: &Plan) -> String {
    let mut calls = "begin\n".to_owned();
    for (path, bytes) in &plan.wanted.0 {
        let word = shell_word(path);
        let expected = plan.installed.0.get(path).map_or(MISSING.to_owned(), |bytes| digest(bytes));
        calls += &format!("expect {word} {expected}\n");
        let is_certificate = path.ends_with(".pem") && !plan.wanted.text(path).contains("PRIVATE KEY");
        let is_public = is_certificate || path == CONFIGURATION;
        if plan.changes(path) {
            let mode = if is_public { "644" } else { "600" };
            calls += &format!("stage {word} {mode} '{}'\n", BASE64_STANDARD.encode(bytes));
        } else if !is_public {
            calls += &format!("warn_unless_private {word}\n");
        }
    }
    let configuration = with_staged_paths(&plan.wanted.text(CONFIGURATION), &plan.changed());
    calls + &format!("check '{}'\n", BASE64_STANDARD.encode(configuration))
}

/// The configuration, naming the staged copies of the `changed` files.
fn with_staged_paths(configuration: &str, changed: &[&str]) -> String {
    let is_in_path = |c: char| c.is_alphanumeric() || "._-/".contains(c);
    let mut parts = configuration.split("/etc/");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_named =
            |path: &&str| part.strip_prefix(*path).is_some_and(|rest| !rest.starts_with(is_in_path));
        let is_staged = !text.ends_with(is_in_path) && changed.iter().any(is_named);
        text.extend([if is_staged { STAGED } else { "/etc/" }, part]);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_paths_of_changed_files_lead_to_the_stage() {
        let others = "b: /etc/althing/a.pem2\nc: /srv/etc/althing/a.pem\nd: /etc/althing/b.pem\n";
        assert_eq!(
            with_staged_paths(&format!("a: x?cert=/etc/althing/a.pem&y\n{others}"), &["althing/a.pem"]),
            format!("a: x?cert={STAGED}althing/a.pem&y\n{others}")
        );
    }
}
