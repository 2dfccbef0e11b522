//! What the loss of each zone would stop, and whether replicas are still to be moved.

use keyspaces::DEFAULT;

use super::facts::{Facts, Finding};
use api_types::placement::{Placement, ZoneLoss};

const ABOUT: &str = "zones";

/// Nothing for a cluster that uses neither zones nor placement.
pub fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(placement) = &facts.placement else { return Vec::new() };
    let mut findings = of_zones(placement);
    if !placement.moves.is_empty() {
        let what = format!("{} moves are left: althing keyspace plan lists them", placement.moves.len());
        findings.push(Finding::fine("placement", what));
    }
    findings
}

fn of_zones(placement: &Placement) -> Vec<Finding> {
    let without_zone = placement.members.iter().filter(|load| load.zone.is_none());
    let without_zone: Vec<_> = without_zone.map(|load| load.member.label()).collect();
    let mut findings = Vec::new();
    match &placement.zones[..] {
        [] => {}
        [only] if without_zone.is_empty() => {
            let what = format!("all members are in zone {}: its loss would stop every keyspace", only.zone);
            findings.push(Finding::fine(ABOUT, what));
        }
        zones => {
            findings.extend(zones.iter().filter_map(harm));
            if !without_zone.is_empty() {
                let what = format!("no zone is known of {}", without_zone.join(", "));
                findings.push(Finding::unknown(ABOUT, what, "start every member with --zone"));
            } else if findings.is_empty() {
                let what =
                    format!("every keyspace survives the loss of any one of the {} zones", zones.len());
                findings.push(Finding::fine(ABOUT, what));
            }
        }
    }
    findings
}

fn harm(ZoneLoss { zone, loss_stops }: &ZoneLoss) -> Option<Finding> {
    let (stopped, remedy) = match loss_stops {
        stopped if stopped.is_empty() => return None,
        stopped if stopped.iter().any(|keyspace| keyspace == DEFAULT) => (
            format!("{}, and with {DEFAULT} all logins and changes of the cluster", stopped.join(", ")),
            "spread the members over three zones or more",
        ),
        stopped => (stopped.join(", "), "a keyspace needs --replicas 3 or more, and members in three zones"),
    };
    Some(Finding::wrong(ABOUT, format_args!("the loss of zone {zone} would stop {stopped}"), remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::testing::{healthy, says, wrongs};

    fn with_zones(stopped: [&[&str]; 3]) -> Facts {
        let loss = |(zone, stopped): (&str, &[&str])| ZoneLoss {
            zone: zone.to_owned(),
            loss_stops: stopped.iter().map(ToString::to_string).collect(),
        };
        let zones = ["a", "b", "c"].into_iter().zip(stopped).map(loss).collect();
        Facts { placement: Some(Placement { zones, ..Placement::default() }), ..healthy() }
    }

    #[test]
    fn each_zone_is_named_with_what_depends_on_it() {
        let facts = with_zones([&[], &["events", "jobs"], &["default"]]);
        says(&facts, "the loss of zone b would stop events, jobs =>");
        says(&facts, "the loss of zone c would stop default, and with default all logins");
        assert!(!wrongs(&findings(&facts)).contains("zone a"));
    }

    #[test]
    fn a_cluster_that_survives_any_zone_gets_one_line_and_one_without_zones_none() {
        let found = findings(&with_zones([&[], &[], &[]]));
        assert_eq!(
            found,
            [Finding::fine(ABOUT, "every keyspace survives the loss of any one of the 3 zones")]
        );
        assert_eq!(findings(&Facts { placement: Some(Placement::default()), ..healthy() }), []);
    }
}
