//! `althing doctor`: its flags, and how its findings are printed.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use admin::doctor::{Finding, Timing, Verdict, examine};
use clap::Args;
use client::Client;
use report::failure::{Failure, Outcome};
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
}

/// Prints a row for each finding. Succeeds only if nothing is wrong.
///
/// # Errors
/// The data directory cannot be measured, or standard output not written.
pub async fn run(client: &Client, args: &DoctorArgs) -> Outcome {
    let timing =
        Timing { heartbeat_interval: args.heartbeat_interval, election_timeout: args.election_timeout };
    let findings = examine(client, args.data_dir.as_deref(), timing).await?;
    let is_well = findings.iter().all(|finding| finding.verdict != Verdict::Wrong);
    print(&findings, client.json)?;
    Ok(if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print(findings: &[Finding], as_json: bool) -> Result<(), Failure> {
    if as_json {
        return findings.iter().try_for_each(|finding| output::json(&finding.to_json()).map(drop));
    }
    let mut rows = Table::new(&["", "about", "finding", "what to do"]);
    for Finding { about, verdict, what, remedy } in findings {
        let mark = match verdict {
            Verdict::Unknown => Cell::faint(verdict.word()),
            _ => Cell::verdict(verdict.word(), *verdict == Verdict::Fine),
        };
        rows.add_row([mark, Cell::new(about), Cell::new(what), Cell::new(remedy.as_deref().unwrap_or(""))]);
    }
    output::line(rows).map(drop)
}
