//! Scoped permissions: every route and command by every kind of caller, revocation, and the rights that a release stored.

mod commands;
mod disclosure;
mod logins;
mod released;
mod revocation;
mod routes;
mod scopes;
mod teams;

use std::path::PathBuf;

use cluster::tools::Althing;

use teams::Teams;

/// `e2e rights`.
#[derive(clap::Args)]
pub struct RightsOptions {
    /// Instead, compare the rights of users that this released binary stores, before and after an upgrade
    #[arg(long, value_name = "FILE")]
    released: Option<PathBuf>,
}

/// # Errors
/// A claim does not hold.
pub fn run(althing: &Althing, options: &RightsOptions) -> anyhow::Result<()> {
    if let Some(released) = &options.released {
        return released::run(althing, &released.canonicalize()?);
    }
    // It mostly waits for a member's logins to lapse, so it runs beside the rest.
    std::thread::scope(|scope| {
        let logins = scope.spawn(|| logins::run(althing));
        let others = run_others(althing);
        logins.join().expect("the checks of logins do not panic").and(others)
    })
}

fn run_others(althing: &Althing) -> anyhow::Result<()> {
    let teams = Teams::start(althing)?;
    let outcomes = [
        routes::run(&teams),
        commands::run(&teams),
        scopes::run(&teams),
        scopes::restore(althing, &teams),
        revocation::waits(&teams),
        disclosure::conditions(&teams),
        disclosure::failed_logins(&teams),
    ];
    drop(teams);
    let failures: Vec<_> = outcomes
        .into_iter()
        .chain([
            scopes::private_znodes(althing),
            revocation::paused_member(althing),
            disclosure::blocked_audit_log(althing),
        ])
        .filter_map(Result::err)
        .map(|error| format!("{error:#}"))
        .collect();
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
