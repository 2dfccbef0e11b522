//! The runs of `sim cluster` that pin some of a seed's choices, to reach what fresh seeds seldom do.

/// What a run is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// A few seeds that stage races. Stable needs their marks.
    Marks,
    /// Many seeds of one kind of fault.
    Faults,
}

#[rustfmt::skip]
const RUNS: &[(Aim, &str)] = &[
    (Aim::Marks, "$sim-cluster --seeds 3 --plain --members 4 --service redis-races --service slot-races --service memcached-races --service zookeeper-races"),
    (Aim::Marks, "$sim-cluster --seeds 2 --plain --members 3 --service replica-races"),
    (Aim::Marks, "$sim-cluster --seed 1 --plain --members 3 --service power-cuts --service moving-keys"),
    (Aim::Marks, "$sim-cluster --seed 1 --plain --members 3 --service lock-races --service transaction-races --service outbox-races"),
    (Aim::Marks, "$sim-cluster --seed 1 --plain --members 3 --service registry-races --service gateway-races --service gateway-api"),
    (Aim::Marks, "$sim-cluster --seed 1 --plain --with knobs --with buggify --members 3 --service subscribers --service hung-holders"),
    (Aim::Marks, "$sim-cluster --seed 6 --plain --members 3 --forks --service sagas"),
    (Aim::Marks, "$sim-cluster --seeds 2 --plain --members 3 --service etcd-clients --service jobs --service transactions --service memcached-tickets --service zookeeper-tickets --service redis-fallback"),
    (Aim::Marks, "$sim-cluster --seeds 2 --plain --members 3 --service consul-nodes --service node-names --service consul-api --service agent-api"),
    (Aim::Marks, "$sim-cluster --seeds 2 --plain --members 3 --service lock-races"),
    (Aim::Marks, "$sim-cluster --seeds 2 --plain --members 3 --service subscribers"),
    (Aim::Marks, "$sim-cluster --seed 1 --plain --members 3 --service old-ids"),
    (Aim::Marks, "$sim-cluster --seeds 4 --members 3 --service sql --service hung-transactions"),
    (Aim::Marks, "$sim-cluster --seeds 4 --members 3 --service overlapping-readers --service transactions --service short-steps"),
    (Aim::Marks, "$sim-cluster --seeds 2 --members 3 --with knobs --with buggify --service scripts --service placed-redis"),
    (Aim::Faults, "$sim-cluster --seeds 100 --all-services --twice"),
    (Aim::Faults, "$sim-cluster --seeds 6 --bucket"),
    (Aim::Faults, "$sim-cluster --seeds 5 --all-services --attrition"),
    (Aim::Faults, "$sim-cluster --seeds 60 --lasting"),
    (Aim::Faults, "$sim-cluster --seeds 30 --narrow"),
    (Aim::Faults, "$sim-cluster --seeds 24 --service hung-backends"),
    (Aim::Faults, "$sim-cluster --seeds 6 --plain --members 3 --service ordinary-day"),
    (Aim::Faults, "$sim-cluster --seeds 12 --service hung-holders"),
    (Aim::Faults, "$sim-cluster --seeds 12 --service wrong-clock"),
    (Aim::Faults, "$sim-cluster --seeds 12 --service power-cuts"),
    (Aim::Faults, "$sim-cluster --seeds 12 --service placed-power-cuts"),
    (Aim::Faults, "$sim-cluster --seeds 12 --service moving-keys"),
    (Aim::Faults, "$sim-cluster --seeds 15 --service old-ids"),
    (Aim::Faults, "$sim-cluster --seeds 50 --mirror"),
    (Aim::Faults, "$sim-cluster --seeds 30 --service hung-transactions"),
    (Aim::Faults, "$sim-cluster --seeds 15 --service system-quota"),
    (Aim::Faults, "$sim-cluster --seeds 15 --service ports"),
    (Aim::Faults, "$sim-cluster --seeds 60 --forks"),
    (Aim::Faults, "$sim-cluster --seeds 20 --service short-steps"),
    (Aim::Faults, "$sim-cluster --seeds 30 --service redis-followers --service redis-fallback"),
    (Aim::Faults, "$sim-cluster --seeds 10 --service traces"),
    (Aim::Faults, "$sim-cluster --seeds 20 --service subscribers"),
];

/// The commands of one row of the table.
pub fn commands(aim: Aim) -> impl Iterator<Item = &'static str> {
    RUNS.iter().filter(move |(own, _)| *own == aim).map(|(_, command)| *command)
}
