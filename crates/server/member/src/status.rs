//! Serves `/althing/v1/status`: what runs in this member. It needs no quorum.

use std::sync::Arc;

use http::Request;
use keyspaces::RunningGroup;
use schemars::JsonSchema;
use serde::Serialize;
use service_kit::{Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler};

use crate::Context;

const PATH: &str = "/althing/v1/status";

/// The models and services of one member.
#[derive(Serialize, JsonSchema)]
struct RunningParts {
    models: Vec<ModelStatus>,
    /// The names of the services that run.
    services: Vec<&'static str>,
}

/// A data model, and this member's replicas of its keyspaces.
#[derive(Serialize, JsonSchema)]
struct ModelStatus {
    name: &'static str,
    replicas: Vec<ReplicaStatus>,
}

/// This member's replica of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ReplicaStatus {
    /// The name of its keyspace.
    pub keyspace: String,
    /// Which shard it is, from 0.
    pub shard: usize,
    /// The size of its data, as the quota counts it.
    pub size_bytes: u64,
    /// Its share of the keyspace's quota; 0 is no limit.
    pub quota_bytes: u64,
}

impl ReplicaStatus {
    /// The status of a consensus group's replica.
    pub fn of(group: &RunningGroup, size_bytes: u64, quota_bytes: u64) -> ReplicaStatus {
        ReplicaStatus { keyspace: group.keyspace.clone(), shard: group.shard, size_bytes, quota_bytes }
    }
}

pub(crate) struct StatusRoutes {
    pub context: Context,
    pub services: Vec<&'static str>,
}

impl StatusRoutes {
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let operation =
            Operation::new("member", "getMemberStatus", "List this member's models, replicas and services")
                .response(200, "What runs in the member that answers.", Schema::of::<RunningParts>());
        vec![Route::get(PATH, Access::User, Some(operation), handler(self, Self::status))]
    }

    async fn status(self: Arc<Self>, _: Identity, _: Request<Body>) -> Outcome {
        let models = self.context.models.iter();
        let models =
            models.map(|model| ModelStatus { name: model.name(), replicas: model.status(&self.context) });
        Ok(json::ok(&RunningParts { models: models.collect(), services: self.services.clone() }))
    }
}
