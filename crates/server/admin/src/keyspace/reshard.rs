//! Serves `/althing/v1/keyspaces/NAME/reshard`. Any user may read the progress; beginning and cancelling need the role `root`.

use std::sync::Arc;

use http::{Request, StatusCode};
use keyspaces::Keyspaces;
use redis_machine::reshard::Layout;
use redis_store::{ReshardError, begin_reshard, cancel_reshard, current_layout};
use service_kit::{ApiError, Host, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Outcome, handler, path_parameter};

use super::routes::refusal;
use crate::openapi;
use api_types::keyspace::PATH;
use api_types::reshard::{Phase, Progress, ReshardRequest};

/// The API for resharding.
pub struct ReshardRoutes {
    /// The member.
    pub host: Host,
    /// What is administered.
    pub keyspaces: Keyspaces,
}

impl ReshardRoutes {
    /// The API.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let path = format!("{PATH}/{{name}}/reshard");
        let not_allowed = handler(&(), async |(), _, request| Err(ApiError::method_not_allowed(&request)));
        vec![
            Route::get(&path, Access::User, Some(openapi::get_reshard()), handler(self, Self::get)),
            Route::post(&path, Access::Root, Some(openapi::begin_reshard()), handler(self, Self::begin)),
            Route::delete(&path, Access::Root, Some(openapi::cancel_reshard()), handler(self, Self::cancel)),
            Route::any(&path, Access::User, not_allowed),
        ]
    }

    async fn get(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let name = path_parameter(&request, "name");
        let (_, layout) = current_layout(&self.keyspaces, name).await.map_err(reshard_refusal)?;
        Ok(json::ok(&self.progress(name, &layout)))
    }

    async fn begin(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = path_parameter(&request, "name").to_owned();
        let ReshardRequest { shards } = json::read(request.into_body()).await?;
        if name == memcached_port::KEYSPACE && shards != 1 {
            return Err(ApiError::invalid(format_args!(
                "keyspace {name:?} must have one shard, because memcached's protocol has no redirections"
            )));
        }
        let layout =
            begin_reshard(&self.host, &self.keyspaces, &name, shards).await.map_err(reshard_refusal)?;
        caller.audit(format_args!("began to reshard the keyspace {name} to {shards} shards"));
        Ok(json::ok(&self.progress(&name, &layout)))
    }

    async fn cancel(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = path_parameter(&request, "name");
        let layout = cancel_reshard(&self.keyspaces, name).await.map_err(reshard_refusal)?;
        caller.audit(format_args!("cancelled the reshard of the keyspace {name}"));
        Ok(json::ok(&self.progress(name, &layout)))
    }

    fn progress(&self, name: &str, layout: &Layout) -> Progress {
        let shards = layout.map.shard_count();
        let done = Progress {
            keyspace: name.to_owned(),
            state: Phase::Done,
            shards_before: shards,
            shards,
            slots_moved: 0,
            slots_total: 0,
            cancelled: false,
            waiting_for: None,
        };
        let Some(reshard) = &layout.reshard else { return done };
        Progress {
            state: if reshard.is_prepared { Phase::Moving } else { Phase::Preparing },
            shards_before: reshard.shards_before as usize,
            shards: reshard.wanted.shard_count(),
            slots_moved: reshard.slots_total as usize - layout.slots_pending(),
            slots_total: reshard.slots_total as usize,
            cancelled: reshard.cancellation.is_some(),
            waiting_for: reshard.obstacle.clone().or_else(|| self.leaderless_shard(name)),
            ..done
        }
    }

    /// A shard without a leader has nobody to record that.
    fn leaderless_shard(&self, name: &str) -> Option<String> {
        let shard = self.keyspaces.locate(name)?.shards.iter().position(|shard| shard.leader.is_none())?;
        Some(format!("shard {shard} has no leader"))
    }
}

fn reshard_refusal(error: ReshardError) -> ApiError {
    match error {
        ReshardError::Running { .. } => ApiError::new(StatusCode::CONFLICT, "reshard_running", error),
        ReshardError::NotRunning(_) => ApiError::conflict(error),
        ReshardError::NotRedis(_) | ReshardError::Impossible(_) => ApiError::invalid(error),
        ReshardError::Keyspace(error) => refusal(error),
    }
}
