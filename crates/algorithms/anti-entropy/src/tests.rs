//! Tests of single claims, on a small cluster whose network the test controls. Random faults are in `sim-algorithms`.

mod cluster;
mod deletes;
mod inputs;
mod joining;
mod merging;
mod placement;
mod quorums;
mod repair;
mod slow_links;
mod values;
