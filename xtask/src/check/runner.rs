//! Runs jobs as processes, shows their progress, and saves each result as soon as it is known.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use anyhow::Context;

use super::failure::{self, Failure};
use super::history::History;
use super::jobs::{self, Job};
use super::results::{self, Entry, Results, Verdict, duration};
use super::row::Sharing;
use crate::command;

/// As many as `cluster` has ranges of ports for.
const LANES_MAX: usize = 4;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// After this long without a line, the running jobs are named.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// How much of a failed job's log is shown.
const TAIL_LINES: usize = 150;

struct Runner {
    /// A copy of this program, because a build may replace the original.
    program: PathBuf,
    /// Of `--programs`.
    given_dir: Option<PathBuf>,
    lanes: usize,
    total: usize,
    waiting: Vec<Job>,
    running: Vec<Running>,
    finished: Vec<Entry>,
    failures: Vec<Failure>,
    saved: Results,
    history: Option<History>,
    started: Instant,
    last_line: Instant,
}

struct Running {
    job: Job,
    child: Child,
    lane: Option<usize>,
    /// Read as far as it has been shown.
    log: File,
    started: Instant,
}

/// Runs all jobs. One that fails stops only those that need it. The results of the full tier also go into `history`.
///
/// # Errors
/// A job failed or was not run, or another run uses the same target directory.
pub fn run(jobs: Vec<Job>, history: Option<History>, given_dir: Option<PathBuf>) -> anyhow::Result<()> {
    fs::create_dir_all(results::dir())?;
    let lock = File::create(results::dir().join("lock"))?;
    lock.try_lock().context("another `cargo xtask check` is running, and would share this one's ports")?;
    let mut runner = Runner::new(jobs, history, given_dir)?;
    println!("The logs are in {}.", results::dir().display());
    while runner.finished.len() < runner.total {
        while let Some(job) = runner.take_next() {
            runner.start(job)?;
        }
        thread::sleep(POLL_INTERVAL);
        runner.poll()?;
    }
    let seconds = runner.started.elapsed().as_secs();
    let outcome = results::summarize(runner.finished, seconds, "cargo xtask check --again");
    if !runner.failures.is_empty() {
        println!("\n── failures\n{}", failure::explain(&runner.failures).join("\n"));
    }
    outcome
}

impl Runner {
    fn new(jobs: Vec<Job>, history: Option<History>, given_dir: Option<PathBuf>) -> anyhow::Result<Runner> {
        let program = results::dir().join("xtask");
        fs::copy(env::current_exe()?, &program).with_context(|| {
            format!("cannot write {}; does a job of an earlier run go on?", program.display())
        })?;
        let mut saved = Results::load()?;
        for job in &jobs {
            saved.record(entry(job, Verdict::NotRun("the run was interrupted".to_owned()), 0));
        }
        saved.save()?;
        Ok(Runner {
            program,
            given_dir,
            lanes: thread::available_parallelism()?.get().min(LANES_MAX),
            total: jobs.len(),
            waiting: jobs,
            running: Vec::new(),
            finished: Vec::new(),
            failures: Vec::new(),
            saved,
            history,
            started: Instant::now(),
            last_line: Instant::now(),
        })
    }

    fn take_next(&mut self) -> Option<Job> {
        let running: Vec<&Job> = self.running.iter().map(|it| &it.job).collect();
        jobs::next(&self.waiting, &running, self.lanes).map(|at| self.waiting.remove(at))
    }

    fn start(&mut self, job: Job) -> anyhow::Result<()> {
        let is_missed = |it: &&Entry| it.verdict != Verdict::Passed && job.after.contains(&it.name);
        if let Some(build) = self.finished.iter().find(is_missed) {
            return self.finish(entry(&job, Verdict::NotRun(format!("needs {}", build.name)), 0));
        }
        let mut others = self.waiting.iter().chain(self.running.iter().map(|it| &it.job));
        let niceness = if others.any(|other| job.yields_to(other)) { "19" } else { "0" };
        let mut command = Command::new("nice");
        command.args(["-n", niceness]).arg(&self.program).args(["job", &job.name]);
        if let Some(dir) = &self.given_dir {
            command.arg("--programs").arg(dir);
        }
        command.arg("--").args(&job.scope);

        let is_free = |lane: &usize| self.running.iter().all(|it| it.lane != Some(*lane));
        let lane = (0..self.lanes).find(is_free).filter(|_| job.sharing <= Sharing::Lane);
        command.envs(lane.map(|lane| ("ALTHING_TEST_LANE", lane.to_string())));

        let output = File::create(log_path(&job))?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let log = File::open(log_path(&job))?;
        let child = command::prepare(&mut command).spawn().context("cannot start nice")?;
        self.say(&format!("started  {}", job.name));
        self.running.push(Running { job, child, lane, log, started: Instant::now() });
        Ok(())
    }

    fn poll(&mut self) -> anyhow::Result<()> {
        for mut running in std::mem::take(&mut self.running) {
            let status = running.child.try_wait()?;
            if running.job.is_shown && io::copy(&mut running.log, &mut io::stdout())? > 0 {
                self.last_line = Instant::now();
            }
            match status {
                Some(status) => self.judge(&running, status)?,
                None => self.running.push(running),
            }
        }
        if self.last_line.elapsed() > SILENCE_MAX {
            let describe =
                |it: &Running| format!("{} ({})", it.job.name, duration(it.started.elapsed().as_secs()));
            self.say(&format!(
                "running  {}",
                self.running.iter().map(describe).collect::<Vec<_>>().join(", ")
            ));
        }
        Ok(())
    }

    fn finish(&mut self, entry: Entry) -> anyhow::Result<()> {
        self.finished.push(entry.clone());
        self.say(&entry.to_string());
        if let Some(history) = &mut self.history {
            history.record(&entry)?;
        }
        self.saved.record(entry);
        self.saved.save()
    }

    fn say(&mut self, line: &str) {
        let seconds = self.started.elapsed().as_secs();
        println!(
            "[{:>2}:{:02} {:>3}/{}] {line}",
            seconds / 60,
            seconds % 60,
            self.finished.len(),
            self.total
        );
        self.last_line = Instant::now();
    }

    /// Also shows the end of a failure's log.
    fn judge(&mut self, running: &Running, status: ExitStatus) -> anyhow::Result<()> {
        let path = log_path(&running.job);
        let bytes = fs::read(&path)?;
        let log = String::from_utf8_lossy(&bytes);
        let verdict = match status.code() {
            Some(0) => Verdict::Passed,
            Some(code) if code == i32::from(jobs::NOT_RUN) => {
                Verdict::NotRun(log.lines().last().unwrap_or_default().to_owned())
            }
            _ => Verdict::Failed,
        };
        if verdict == Verdict::Failed && !running.job.is_shown {
            let lines: Vec<&str> = log.lines().collect();
            println!(
                "\n── the end of {}\n{}\n",
                path.display(),
                lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
            );
        }
        if verdict == Verdict::Failed {
            self.failures.push(Failure { job: running.job.name.clone(), log: log.into_owned() });
        }
        self.finish(entry(&running.job, verdict, running.started.elapsed().as_secs()))
    }
}

fn entry(job: &Job, verdict: Verdict, seconds: u64) -> Entry {
    Entry { name: job.name.clone(), scope: job.scope.clone(), verdict, seconds }
}

fn log_path(job: &Job) -> PathBuf {
    results::dir().join(format!("{}.log", job.name.replace('/', ".")))
}
