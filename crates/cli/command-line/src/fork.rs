//! `althing fork`: lists and resumes the work that was open when the cluster went back in time, and promotes a restored cluster.

use std::time::{Duration, Instant};

use api_types::fork::{
    Fork, ForkStatus, PATH, PROMOTE_PATH, RESUME_PATH, RESUMED_MAX, ResumeAction, ResumeReport, ResumeWork,
};
use api_types::history::History;
use api_types::keyspace::CHANGE_TIMEOUT;
use clap::{Args, Subcommand};
use client::Client;
use http::Method;
use report::failure::{Failure, Outcome};
use report::output;
use report::table::Table;

/// How long the commands wait for the first scan of the databases.
const SCAN_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `althing fork`.
#[derive(Debug, Subcommand)]
pub enum ForkCommand {
    /// Show the last fork in history, and the work that is in doubt
    List,
    /// Let work in doubt go on; what may have ended either way needs a decision
    Resume(ResumeArgs),
    /// Say that this restored cluster has taken production's place, and is no drill
    Promote,
}

/// `althing fork resume`.
#[derive(Debug, Args)]
pub struct ResumeArgs {
    /// The work, as `althing fork list` names it
    #[arg(value_name = "NAME", required_unless_present = "all")]
    names: Vec<String>,
    /// All work that is in doubt
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// Go forward, without a time-out
    #[arg(long, group = "action")]
    commit: bool,
    /// Undo every branch
    #[arg(long, group = "action")]
    rollback: bool,
    /// Abandon it: nobody is called, and nothing is completed or undone
    #[arg(long, group = "action")]
    forget: bool,
    /// Go on as if nothing was lost; a time-out may then undo what has been completed
    #[arg(long, group = "action")]
    ignore_fork: bool,
}

/// Runs a subcommand.
///
/// # Errors
/// The cluster refuses or does not answer, or some of the work is not resumed.
pub async fn run(client: &Client, command: &ForkCommand) -> Outcome {
    let client = client.with_timeout(CHANGE_TIMEOUT);
    match command {
        ForkCommand::List if client.json => output::json(&serde_json::json!(read_all(&client).await?)),
        ForkCommand::List => show(&read_all(&client).await?),
        ForkCommand::Resume(args) => resume(&client, &read_all(&client).await?, args).await,
        ForkCommand::Promote => promote(&client).await,
    }
}

async fn promote(client: &Client) -> Outcome {
    let history: History = client.api_send(Method::POST, PROMOTE_PATH, &()).await?;
    if client.json {
        return output::json(&serde_json::json!(history));
    }
    output::line("this cluster is no drill: a later restore prefers its backups to its predecessor's")
}

async fn read_all(client: &Client) -> Result<ForkStatus, Failure> {
    let mut status: ForkStatus = client.api_get(PATH).await?;
    let begun = Instant::now();
    while status.pending_scans.iter().any(|scan| scan.error.is_none()) && begun.elapsed() < SCAN_WAIT {
        tokio::time::sleep(POLL_INTERVAL).await;
        status = client.api_get(PATH).await?;
    }
    while let Some(after) = status.next.take() {
        let after: String = form_urlencoded::byte_serialize(after.as_bytes()).collect();
        let page: ForkStatus = client.api_get(&format!("{PATH}?after={after}")).await?;
        status.in_doubt.extend(page.in_doubt);
        status.next = page.next;
    }
    Ok(status)
}

fn show(status: &ForkStatus) -> Outcome {
    for fork in status.fork.iter().chain(&status.later_fork) {
        output::line(describe(fork))?;
    }
    let last = status.later_fork.as_ref().or(status.fork.as_ref());
    if last.and_then(|fork| fork.history.as_ref()).is_some_and(|history| history.is_drill) {
        output::line(
            "this cluster counts as a drill; if it has taken production's place: althing fork promote",
        )?;
    }
    for scan in &status.pending_scans {
        let why = scan.error.as_deref().unwrap_or("it has not answered yet");
        output::line(readable(&format!("the scan of resource {} is pending: {why}", scan.resource)))?;
    }
    if status.in_doubt.is_empty() {
        return output::line(if status.pending_scans.is_empty() {
            "nothing is in doubt"
        } else {
            "nothing has been found so far"
        });
    }
    let mut table = Table::new(&["name", "at the fork", "needs"]);
    for work in &status.in_doubt {
        let needs = if work.needs_decision { "--commit, --rollback or --forget" } else { "no decision" };
        table.add_row([readable(&work.name), readable(&work.state), needs.to_owned()]);
        for branch in &work.branches {
            table.add_row([
                String::new(),
                readable(&format!("{}: {}", branch.target, branch.state)),
                String::new(),
            ]);
        }
    }
    output::line(table)
}

fn describe(fork: &Fork) -> String {
    let at = timeline::time::format(fork.at_ms);
    let forked = format!("history forked at {at}, by a {}", fork.cause);
    let Some(parent) = fork.history.as_ref().and_then(|history| history.ancestors.first()) else {
        return forked;
    };
    let from = fork.lost_from_ms().map_or_else(|| "an unknown time".to_owned(), timeline::time::format);
    format!(
        "{forked}\nits id is {}, and its parent's {}\nwrites from {from} to {at} may be lost",
        fork.id, parent.id
    )
}

async fn resume(client: &Client, status: &ForkStatus, args: &ResumeArgs) -> Outcome {
    let mut names: Vec<String> = status.in_doubt.iter().map(|work| work.name.clone()).collect();
    if let Some(unknown) = args.names.iter().find(|name| !names.contains(name)) {
        return Err(Failure::new(format_args!("{unknown:?} is not in doubt; nothing was resumed"))
            .next("althing fork list"));
    }
    names.retain(|name| args.all || args.names.contains(name));
    let done = if args.forget { "forgotten" } else { "resumed" };
    let mut total = ResumeReport::default();
    for names in names.chunks(RESUMED_MAX) {
        let fork = status.fork.as_ref().ok_or_else(|| {
            Failure::new("these transactions are from a fork before cluster version 5")
                .next("althing tx resolve")
        })?;
        let request = ResumeWork { fork: fork.id.clone(), names: names.to_vec(), action: args.action() };
        let report: ResumeReport = client.api_send(Method::POST, RESUME_PATH, &request).await?;
        if !client.json {
            show_report(&report, done)?;
        }
        total.resumed.extend(report.resumed);
        total.failed.extend(report.failed);
    }
    match client.json {
        true => output::json(&serde_json::json!(total))?,
        false => output::line(format_args!("{} of {} {done}", total.resumed.len(), names.len()))?,
    }
    if args.forget && !total.resumed.is_empty() {
        output::warning("forgotten work has ended without a call: nothing was completed or undone");
    }
    if total.failed.is_empty() {
        let Some(scan) = status.pending_scans.first().filter(|_| args.all) else { return Ok(()) };
        let what = format!(
            "resource {} has not been read since the fork, so more may be in doubt",
            readable(&scan.resource)
        );
        return Err(Failure::new(what).next("althing fork list"));
    }
    Err(Failure::new(format_args!("not everything was {done}")).next("ask the services how each has ended, then: althing fork resume NAME --commit, --rollback or --forget"))
}

fn show_report(report: &ResumeReport, done: &str) -> Outcome {
    let resumed = report.resumed.iter().map(|name| format!("{}: {done}", readable(name)));
    let failed = report.failed.iter().map(|it| format!("{}: {}", readable(&it.name), readable(&it.reason)));
    output::line(resumed.chain(failed).collect::<Vec<_>>().join("\n"))
}

/// Clients choose the names.
fn readable(text: &str) -> String {
    output::readable(text.as_bytes())
}

impl ResumeArgs {
    fn action(&self) -> ResumeAction {
        match self {
            ResumeArgs { commit: true, .. } => ResumeAction::Commit,
            ResumeArgs { rollback: true, .. } => ResumeAction::Rollback,
            ResumeArgs { forget: true, .. } => ResumeAction::Forget,
            ResumeArgs { ignore_fork: true, .. } => ResumeAction::IgnoreFork,
            _ => ResumeAction::Continue,
        }
    }
}
