//! The failures that were dealt with, and whether each was the product's, the harness's or a limit.

use anyhow::ensure;
use report::campaign::{Campaign, Cause, Closure, Failed};

/// The manual's list of known faults and limits.
pub const LIMITS_PAGE: &str = "docs/reference/maturity.md";

/// As many digits as the other tables show.
const COMMIT_DIGITS: usize = 8;

/// How many failures each cause has closed, and a row for each failure.
pub fn table(campaigns: &[Campaign]) -> String {
    let (mut product, mut harness, mut limits, mut rows) = (0, 0, 0, String::new());
    for (failed, Closure { commit, cause }) in closed(campaigns) {
        let (count, cause) = match cause {
            Cause::Product => (&mut product, "product".to_owned()),
            Cause::Harness => (&mut harness, "harness".to_owned()),
            Cause::Limit { limit } => (&mut limits, format!("limit: {limit}")),
        };
        *count += 1;
        // What follows a colon is a checker's whole report.
        let check = failed.promise.split_once(':').map_or(failed.promise.as_str(), |(check, _)| check);
        let commit = commit.get(..COMMIT_DIGITS).unwrap_or(commit);
        rows += &format!("\n| {} | {check} | {cause} | `{commit}` |", failed.case);
    }
    format!(
        "Product: {product}. Harness: {harness}. Limits: {limits}.\n\n| case | check | cause | closed by |\n|---|---|---|---|{rows}"
    )
}

/// # Errors
/// A failure was closed as a limit, and no row of `page` has a link with that text.
pub fn check_limits(campaigns: &[Campaign], page: &str) -> anyhow::Result<()> {
    for (failed, closure) in closed(campaigns) {
        let Cause::Limit { limit } = &closure.cause else { continue };
        let link = format!("[{limit}](");
        ensure!(
            page.lines().any(|line| line.starts_with('|') && line.contains(&link)),
            "{} was closed as the limit {limit:?}, and no row of {LIMITS_PAGE} has a link with that text",
            failed.case
        );
    }
    Ok(())
}

fn closed(campaigns: &[Campaign]) -> impl Iterator<Item = (&Failed, &Closure)> {
    let failures = campaigns.iter().flat_map(|campaign| &campaign.failures);
    failures.filter_map(|failed| Some((failed, failed.closed.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use report::campaign::{Begun, Kind};

    use super::*;

    #[test]
    fn each_closed_failure_has_a_row_with_its_cause() {
        let table = table(&[campaign()]);
        assert!(table.starts_with("Product: 1. Harness: 0. Limits: 1.\n"), "{table}");
        let rows =
            "\n| 7 | doctor | product | `01234567` |\n| 7 | doctor | limit: stays refused | `01234567` |";
        assert!(table.ends_with(rows), "{table}");
    }

    #[test]
    fn a_limit_must_be_a_row_of_the_manual() {
        let holds = |page| check_limits(&[campaign()], page).is_ok();
        assert!(holds("| All | The original [stays refused](clones.md) |"));
        assert!(!holds("| All | The original [waits](clones.md) |"));
        assert!(!holds("The original [stays refused](clones.md)."));
    }

    fn campaign() -> Campaign {
        let failed = |cause: Option<Cause>| Failed {
            case: "7".to_owned(),
            promise: "doctor: n2 is down".to_owned(),
            replay: String::new(),
            closed: cause.map(|cause| Closure { commit: "0123456789".to_owned(), cause }),
        };
        let causes = [Some(Cause::Product), None, Some(Cause::Limit { limit: "stays refused".to_owned() })];
        Campaign { failures: causes.map(failed).to_vec(), ..Campaign::ended(Kind::Cluster, &Begun::now()) }
    }
}
