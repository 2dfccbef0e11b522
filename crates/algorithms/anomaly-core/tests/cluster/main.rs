//! Three observers and an event log, fed with seeded metrics whose faults and their times are known.

mod anomalies;
mod cluster;
mod intrusions;
