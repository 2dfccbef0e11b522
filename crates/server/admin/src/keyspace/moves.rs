//! Serves an operator's moves of single replicas, and the history of what the cluster did unasked.

use std::sync::Arc;

use api_types::placement::{ActionHistory, Move, MoveRequest, PATH, PastAction};
use http::Request;
use service_kit::{ApiError, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};

use super::placement::{PlacementRoutes, describe_action, is_local, parse_id};
use super::routes::refusal;

/// The shard that a path names.
struct Shard {
    keyspace: String,
    number: usize,
}

impl PlacementRoutes {
    pub(super) fn move_routes(self: &Arc<Self>) -> Vec<Route> {
        let of_shard = |id, summary| {
            Operation::new("keyspaces", id, summary)
                .path("name", Schema::STRING, "The keyspace, which must be placed.")
                .path("shard", Schema::STRING, "The number of the shard, from 0.")
        };
        let begin = of_shard("moveReplica", "Move or rebuild one replica")
            .body(Schema::of::<MoveRequest>())
            .response(200, "The move has begun.", Schema::of::<Move>());
        let cancel = of_shard("cancelMove", "Cancel the move of a replica").response(
            200,
            "The move is given up, unless its target votes already.",
            Schema::of::<Move>(),
        );
        let history =
            Operation::new("keyspaces", "listAutomaticActions", "List what the cluster did unasked")
                .query(
                    "local",
                    Schema::literal(r#"{"type": "boolean", "default": false}"#, &[]),
                    "Answer from this member's copy, which needs no quorum and may be outdated.",
                )
                .response(200, "The last 200 actions.", Schema::of::<ActionHistory>());
        let path = format!("{PATH}/moves/{{name}}/{{shard}}");
        vec![
            Route::put(&path, Access::Root, Some(begin), handler(self, Self::begin_move)),
            Route::delete(&path, Access::Root, Some(cancel), handler(self, Self::cancel_move)),
            Route::get(&format!("{PATH}/history"), Access::User, Some(history), handler(self, Self::history)),
        ]
    }

    async fn begin_move(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let shard = shard_of(&request)?;
        let MoveRequest { from, to } = json::read(request.into_body()).await?;
        let from = parse_id(&from)?;
        let request = match to {
            Some(to) => keyspaces::MoveRequest::Move { from, to: parse_id(&to)? },
            None => keyspaces::MoveRequest::Rebuild(from),
        };
        self.request_move(&caller, shard, request, "began").await
    }

    async fn cancel_move(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let shard = shard_of(&request)?;
        self.request_move(&caller, shard, keyspaces::MoveRequest::Cancel, "cancelled").await
    }

    async fn request_move(
        &self,
        caller: &Identity,
        shard: Shard,
        request: keyspaces::MoveRequest,
        verb: &str,
    ) -> Outcome {
        let action =
            self.keyspaces.request_move(&shard.keyspace, shard.number, request).await.map_err(refusal)?;
        let step = describe_action(action, &self.host.members());
        let [from, to] = step.ends();
        caller.audit(format_args!("{verb} the move of a {} from {from} to {to}", step.subject()));
        Ok(json::ok(&step))
    }

    async fn history(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        if !is_local(&request)? {
            self.keyspaces.current_catalog().await.map_err(refusal)?;
        }
        let actions = self.keyspaces.past_actions().map_err(refusal)?.into_iter();
        let actions = actions.map(|it| PastAction { at: it.at.0 / 1000, action: it.what, reason: it.reason });
        Ok(json::ok(&ActionHistory { actions: actions.collect() }))
    }
}

fn shard_of(request: &Request<Body>) -> Result<Shard, ApiError> {
    let text = path_parameter(request, "shard");
    let number =
        text.parse().map_err(|_| ApiError::invalid(format_args!("{text:?} is not the number of a shard")))?;
    Ok(Shard { keyspace: path_parameter(request, "name").to_owned(), number })
}
