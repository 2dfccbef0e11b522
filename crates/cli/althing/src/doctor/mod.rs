//! `althing doctor`: what is wrong with a machine or a cluster, or soon will be, and what to do about it.
//!
//! ```text
//!   this machine ──machine.rs──┐
//!                              ├──▶ Facts ──conditions.rs, cluster.rs──▶ findings ──▶ table or JSON, exit code
//!   members ───────members.rs──┘
//! ```
//!
//! For the dashboard, a member gathers the facts instead (`routes.rs`).
//!
//! What is found follows from the facts alone, so that every finding can be tested without the misfortune.

mod cluster;
mod conditions;
mod eventual;
mod facts;
mod keyspaces;
mod machine;
mod members;
mod routes;
mod zones;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::client::Client;
use crate::client::placement::Placement;
use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};
use facts::{Facts, Finding, Verdict};
pub use routes::DoctorRoutes;

/// `althing doctor`.
#[derive(Clone, Debug, Args)]
pub struct DoctorArgs {
    /// Measure the disk of this directory: a member's current or planned data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The members' heartbeat interval, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 100)]
    heartbeat_interval: u64,
    /// The members' election timeout, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    election_timeout: u64,
}

/// Prints a row a finding. Succeeds only if nothing is wrong.
///
/// # Errors
/// The data directory cannot be measured, or standard output not written.
pub async fn run(client: &Client, args: &DoctorArgs) -> Outcome {
    let machine = machine::examine(args.data_dir.as_deref())?;
    let members = members::examine(client).await;
    let facts = Facts {
        heartbeat_interval: Duration::from_millis(args.heartbeat_interval),
        election_timeout: Duration::from_millis(args.election_timeout),
        machine,
        has_quorum: members.is_ok() && members::has_quorum(client).await,
        placement: if members.is_ok() { Placement::known(client).await } else { None },
        members,
        own_certificate: client.certificate_expires_at().map(facts::seconds_until),
    };
    let findings = findings(&facts);
    let is_well = findings.iter().all(|finding| finding.verdict != Verdict::Wrong);
    print(&findings, client.json)?;
    Ok(if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Everything that there is to say, the cluster first.
fn findings(facts: &Facts) -> Vec<Finding> {
    cluster::findings(facts)
        .into_iter()
        .chain(keyspaces::findings(facts))
        .chain(eventual::findings(facts))
        .chain(zones::findings(facts))
        .chain(conditions::findings(facts))
        .collect()
}

impl Finding {
    fn to_json(&self) -> serde_json::Value {
        let Finding { about, verdict, what, remedy } = self;
        json!({ "about": about, "verdict": verdict.word(), "finding": what, "remedy": remedy })
    }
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
