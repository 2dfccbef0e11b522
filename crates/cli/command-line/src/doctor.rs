//! `althing doctor`: its flags, and how its findings are printed.

use std::path::PathBuf;
use std::time::Duration;

use admin::doctor::{Finding, Timing, Verdict, examine, problems};
use clap::Args;
use client::Client;
use report::failure::{self, Failure, Outcome};
use report::output;
use report::table::{Cell, Table};

/// `althing doctor`.
#[derive(Clone, Debug, Args)]
pub struct DoctorArgs {
    /// Measure the disk of this directory: a member's current or planned data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Judge by this heartbeat interval; a bare number is milliseconds [default: the members', or 100]
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse_millis)]
    heartbeat_interval: Option<Duration>,
    /// Judge by this election timeout; a bare number is milliseconds [default: the members', or 1000]
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse_millis)]
    election_timeout: Option<Duration>,
    /// Do not connect to the members' advertised ports, for a machine that is not meant to reach them
    #[arg(long)]
    skip_ports: bool,
    /// Show these rows or conditions as warnings, which do not change the exit code; comma-separated, such as starts,requests_rejected
    #[arg(long, value_name = "NAMES", env = "ALTHING_DOCTOR_WARN_ONLY", value_delimiter = ',')]
    warn_only: Vec<String>,
}

/// Prints a row for each finding, the worst problem first. Succeeds only if nothing is wrong.
///
/// # Errors
/// The data directory cannot be measured, or standard output not written.
pub async fn run(client: &Client, args: &DoctorArgs) -> Outcome {
    let timing =
        Timing { heartbeat_interval: args.heartbeat_interval, election_timeout: args.election_timeout };
    let mut findings = examine(client, args.data_dir.as_deref(), timing, !args.skip_ports).await?;
    findings.iter_mut().for_each(|finding| finding.warn_only(&args.warn_only));
    let is_well = findings.iter().all(|finding| finding.verdict != Verdict::Wrong);
    print(&findings, client.json)?;
    failure::verdict(is_well)
}

fn print(findings: &[Finding], as_json: bool) -> Result<(), Failure> {
    if as_json {
        return findings.iter().try_for_each(|finding| output::json(&finding.to_json()).map(drop));
    }
    let mut rows = Table::new(&["", "about", "finding", "what to do"]);
    for problem in problems(findings) {
        let [causes, effects] = problem.merged();
        // The advice for the cause also covers its effects.
        for (position, cause) in causes.iter().enumerate() {
            let is_new = position == 0 || cause.remedy != causes[position - 1].remedy;
            rows.add_row(row(cause, "", cause.remedy.as_deref().filter(|_| is_new)));
        }
        effects.iter().for_each(|effect| rows.add_row(row(effect, "↳ ", None)));
    }
    for finding in findings.iter().filter(|finding| finding.severity.is_none()) {
        rows.add_row(row(finding, "", finding.remedy.as_deref()));
    }
    output::line(rows).map(drop)
}

fn row(finding: &Finding, indent: &str, remedy: Option<&str>) -> [Cell; 4] {
    let mark = match finding.verdict {
        Verdict::Unknown => Cell::faint(finding.verdict.word()),
        Verdict::Fine if finding.severity.is_some() => Cell::verdict("warning", false),
        verdict => Cell::verdict(verdict.word(), verdict == Verdict::Fine),
    };
    let what = Cell::new(format_args!("{indent}{}", finding.what));
    [mark, Cell::new(finding.about), what, Cell::new(remedy.unwrap_or(""))]
}
