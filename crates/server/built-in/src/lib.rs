//! The data models and services that ship with Althing, for [`member::Member::start`].

mod consul_node;
mod dns;
mod etcd_exporter;
mod etcd_history;
mod gateway_port;
mod gossip_port;
mod held_renewals;
mod memcached;
mod models;
mod monitoring;
pub mod options;
mod services;

use std::sync::Arc;

use member::{ServedModel, Service};

pub use models::models;
pub use options::Options;

/// The models and services for one member.
pub fn parts(options: Options) -> (Vec<ServedModel>, Vec<Arc<dyn Service>>) {
    let inspector = etcd_port::Inspector::default();
    let redis = models::RedisPorts::default();
    let models = models::served(options.etcd.clone(), inspector.clone(), redis.clone());
    (models, services::services(options, inspector, redis))
}
