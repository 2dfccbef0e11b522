//! Scenarios on two replicas that apply the same log. Replies are compared with ZooKeeper's by `e2e zookeeper differential`.

mod cost;
mod fixture;
mod moves;
mod order;
mod quotas;
mod sessions;
mod settings;
mod state;
mod watches;
