//! Serves `/althing/v1/redis/KEYSPACE`. Every route needs role `root`.

use std::sync::Arc;

use api_types::rdb::{Contents, PATH};
use http::{HeaderValue, Request, Response, header};
use keyspaces::Keyspaces;
use redis_machine::Import;
use redis_machine::follow::Step;
use redis_machine::limits::COMMAND_BYTES_MAX;
use redis_store::{FallbackQuery, Fallbacks, RdbKeyspace, cut_off_from};
use service_kit::{ApiError, Host, Route, json};
use serving::http::Body;
use serving::routes::{Access, handler};
use types::Wire;

use crate::openapi;

/// The longest name of a key, a part of its value, and the rest of a batch.
const IMPORT_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;

/// The API for RDB files.
pub struct RdbRoutes {
    /// The member.
    pub host: Host,
    /// Finds the keyspace.
    pub keyspaces: Keyspaces,
}

impl RdbRoutes {
    /// The API.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let at = |rest: &str| format!("{PATH}{{keyspace}}{rest}");
        let count =
            handler(self, async |api, _, request| contents(&api.open(name_in(&request)).await?).await);
        let download =
            handler(self, async |api, _, request| export(&api.open(name_in(&request)).await?).await);
        let upload = handler(self, async |api, _, request| {
            let keyspace = api.open(name_in(&request)).await?;
            import(&keyspace, request.into_body()).await
        });
        let inspect = handler(self, async |api, _, request| {
            follow(&api.open(name_in(&request)).await?, Step::Inspect).await
        });
        let advance = handler(self, async |api, _, request| {
            let keyspace = api.open(name_in(&request)).await?;
            follow(&keyspace, decode(request.into_body()).await?).await
        });
        let change_fallback = handler(self, async |api, _, request| {
            let keyspace = api.open(name_in(&request)).await?;
            let step = decode(request.into_body()).await?;
            Ok(encode(&keyspace.change_fallback(&step).await?))
        });
        let fallback_ports = handler(self, async |api, _, request| {
            let query = FallbackQuery { keyspace: name_in(&request).to_owned(), is_urgent: true };
            Ok(encode(&query.ask_all(&api.host).await))
        });
        let dump_keys = handler(self, async |api, _, request| {
            let keyspace = api.open(name_in(&request)).await?;
            Ok(encode(&keyspace.dump_keys(decode(request.into_body()).await?).await?))
        });
        // These two also answer for a keyspace that was deleted.
        let cut_off = handler(self, async |api, _, request| {
            let conditions = cut_off_from(&api.host, &api.keyspaces, name_in(&request)).await;
            Ok(json::ok(&conditions.map_err(ApiError::unavailable)?))
        });
        let give_up = handler(self, async |api, _, request| {
            let name = name_in(&request);
            api.keyspaces.current_catalog().await.map_err(ApiError::unavailable)?;
            let fallbacks = Fallbacks(&api.keyspaces);
            let conditions = fallbacks.cut_off().map_err(ApiError::unavailable)?;
            if conditions.iter().all(|condition| condition.keyspace.as_deref() != Some(name)) {
                return Err(ApiError::not_found(format_args!("no fallback is cut off from {name:?}")));
            }
            fallbacks.set(name, None).await.map_err(ApiError::unavailable)?;
            Ok(json::ok(&serde_json::json!({})))
        });
        let edit_keys = handler(self, async |api, _, request| {
            let keyspace = api.open(name_in(&request)).await?;
            keyspace.edit_keys(decode(request.into_body()).await?).await?;
            Ok(json::ok(&serde_json::json!({})))
        });
        let settings = handler(self, async |api, _, request| {
            let keyspace = api.open(name_in(&request)).await?;
            let wanted = json::read(request.into_body()).await?;
            Ok(json::ok(&keyspace.adopt_settings(wanted).await?))
        });
        let user = handler(self, async |api, _, request| {
            let keyspace = api.open(name_in(&request)).await?;
            let (name, rules): (String, Vec<String>) = json::read(request.into_body()).await?;
            Ok(json::ok(&keyspace.adopt_user(&name, &rules).await?))
        });
        let no_route = handler(self, async |api, _, request| {
            api.open(name_in(&request)).await?;
            Err(ApiError::no_route(&request))
        });
        vec![
            Route::get(&at(""), Access::Root, Some(openapi::count_redis_keys()), count.clone()),
            Route::get(&at("/"), Access::Root, None, count),
            Route::get(&at("/rdb"), Access::Root, Some(openapi::export_rdb()), download),
            Route::post(&at("/import"), Access::Root, Some(openapi::import_rdb_part()), upload),
            // Only for `althing import --follow`: the bodies are in the encoding of the log.
            Route::get(&at("/follow"), Access::Root, None, inspect),
            Route::post(&at("/follow"), Access::Root, None, advance),
            // The same for `althing fallback`.
            Route::post(&at("/fallback"), Access::Root, None, change_fallback),
            Route::get(&at("/fallback/ports"), Access::Root, None, fallback_ports),
            Route::post(&at("/fallback/keys"), Access::Root, None, dump_keys),
            Route::get(&at("/cut-off"), Access::Root, None, cut_off),
            Route::delete(&at("/cut-off"), Access::Root, None, give_up),
            // The same for `althing snapshot restore --prefix`.
            Route::post(&at("/keys"), Access::Root, None, edit_keys),
            // Only for `althing import` and `keyspace create --from-config`.
            Route::post(&at("/settings"), Access::Root, None, settings),
            Route::post(&at("/user"), Access::Root, None, user),
            Route::fallback(PATH, Access::Root, no_route),
        ]
    }

    async fn open(&self, name: &str) -> Result<RdbKeyspace<'_>, ApiError> {
        RdbKeyspace::open(&self.host, &self.keyspaces, name).await
    }
}

fn name_in(request: &Request<Body>) -> &str {
    request.uri().path()[PATH.len()..].split('/').next().unwrap_or_default()
}

async fn contents(backup: &RdbKeyspace<'_>) -> Result<Response<Body>, ApiError> {
    let (layout, (keys, libraries)) = (&backup.layout, backup.count().await?);
    Ok(json::ok(&Contents {
        shards: layout.shard_count(),
        cluster: layout.is_cluster(),
        keys,
        libraries,
        time_ms: redis_store::unix_ms(),
    }))
}

async fn export(backup: &RdbKeyspace<'_>) -> Result<Response<Body>, ApiError> {
    let mut response = Response::new(backup.export().await?);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(response)
}

async fn import(backup: &RdbKeyspace<'_>, body: Body) -> Result<Response<Body>, ApiError> {
    let import = Import::from_bytes(json::read_bytes(body, IMPORT_BYTES_MAX).await?);
    let import =
        import.map_err(|error| ApiError::invalid(format_args!("the body is not an import: {error}")))?;
    backup.apply(import).await?;
    Ok(json::ok(&serde_json::json!({})))
}

async fn follow(backup: &RdbKeyspace<'_>, step: Step) -> Result<Response<Body>, ApiError> {
    Ok(encode(&backup.follow(&step).await?))
}

async fn decode<T: Wire>(body: Body) -> Result<T, ApiError> {
    T::from_bytes(json::read_bytes(body, COMMAND_BYTES_MAX).await?).map_err(ApiError::invalid)
}

fn encode(value: &impl Wire) -> Response<Body> {
    Response::new(serving::http::full_body(value.to_bytes()))
}
