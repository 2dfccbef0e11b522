//! Tests of single claims, on a small cluster whose network the test controls. Random faults are in `sim-algorithms`.

mod cluster;
mod counts;
mod deletes;
mod deltas;
mod expiry;
mod inputs;
mod joining;
mod merging;
mod placement;
mod quorums;
mod repair;
mod resets;
mod slow_links;
mod upgrade;
mod values;
