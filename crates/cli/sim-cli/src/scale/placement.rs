//! The placement planner: how evenly it spreads one large keyspace, and how much it moves when a member comes or goes.

use keyspace_catalog::{Action, CatalogError, Load, Spec, Topology};
use report::failure::Failure;
use report::table::Table;
use serde::Serialize;
use sim_consensus::ProtocolName;
use sim_consensus::regions::region_of;
use types::NodeId;

/// Few enough that two members have room for the replicas of a third.
const SHARDS_PER_MEMBER: u64 = 3;
const REPLICAS: u32 = 3;

/// One size's figures. The planner draws nothing, so there are no seeds.
#[derive(Serialize)]
pub struct Row {
    members: u64,
    shards: u64,
    /// After the keyspace is created.
    replicas: Spread,
    leaders: Spread,
    /// The regions whose loss would stop a group.
    critical_regions: usize,
    /// One more member joins.
    join: Change,
    /// The first member is drained.
    drain: Change,
}

/// The least and the most that a member has.
#[derive(Clone, Copy, Serialize)]
struct Spread {
    min: usize,
    max: usize,
}

#[derive(Serialize)]
struct Change {
    /// Replicas that are copied to another member.
    moves: usize,
    /// Afterwards, without a drained member.
    replicas: Spread,
}

impl Row {
    pub fn measure(members: u64) -> Result<Row, Failure> {
        Row::plan(members)
            .map_err(|error| Failure::new(format_args!("placement on {members} members: {error}")))
    }

    fn plan(members: u64) -> Result<Row, CatalogError> {
        let shards = SHARDS_PER_MEMBER * members;
        let spec = Spec {
            shards: shards as u32,
            replicas: Some(REPLICAS),
            ..Spec::new("data", "redis", ProtocolName::Raft.number().0)
        };
        let empty = (1..=members).map(NodeId).fold(Topology::default(), with_member);
        let placed = empty.with_keyspace(&spec)?.plan().result;
        Ok(Row {
            members,
            shards,
            replicas: Spread::of(&placed, |load| load.replicas),
            leaders: Spread::of(&placed, |load| load.leaders),
            critical_regions: placed.zone_losses().iter().filter(|loss| !loss.stopped.is_empty()).count(),
            drain: Change::planned(&placed.with_drained(NodeId(1))?),
            join: Change::planned(&with_member(placed, NodeId(members + 1))),
        })
    }
}

fn with_member(topology: Topology, member: NodeId) -> Topology {
    topology.with_member(member, Some(&format!("region-{}", region_of(member))))
}

impl Spread {
    fn of(topology: &Topology, count: fn(&Load) -> usize) -> Spread {
        let loads = topology.loads();
        let counts = loads.iter().filter(|load| !load.is_draining).map(count);
        Spread { min: counts.clone().min().unwrap_or(0), max: counts.max().unwrap_or(0) }
    }

    fn text(self) -> String {
        if self.min == self.max { self.min.to_string() } else { format!("{} to {}", self.min, self.max) }
    }
}

impl Change {
    fn planned(topology: &Topology) -> Change {
        let plan = topology.plan();
        let moves = plan.actions.iter().filter(|action| matches!(action, Action::Move { .. })).count();
        Change { moves, replicas: Spread::of(&plan.result, |load| load.replicas) }
    }

    fn text(&self) -> String {
        format!("{} moves; then {}", self.moves, self.replicas.text())
    }
}

pub fn section(rows: &[Row]) -> String {
    let titles =
        ["members", "shards", "replicas", "leaders", "critical regions", "one joins", "one is drained"];
    let mut table = Table::new(&titles);
    for row in rows {
        table.add_row([
            row.members.to_string(),
            row.shards.to_string(),
            row.replicas.text(),
            row.leaders.text(),
            row.critical_regions.to_string(),
            row.join.text(),
            row.drain.text(),
        ]);
    }
    format!(
        "Placement of one keyspace with {REPLICAS} replicas: what each member holds, and what the planner changes.\n{table}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nine_members_hold_equal_shares_and_a_drain_moves_only_its_own() {
        let row = Row::measure(9).unwrap();
        assert_eq!((row.replicas.min, row.replicas.max, row.critical_regions), (9, 9, 0));
        assert_eq!(row.drain.moves, 9);
    }
}
