//! Serves `/althing/v1/backup/KEYSPACE`: the export and import of a keyspace of any model. [`api_types::backup`] has the format.
//!
//! The export is the one that every backup uses, in this route's envelope.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use api_types::backup::{Decoder, PATH};
use destination::FileFormat;
use forwarding::Target;
use futures_util::stream::{self, TryStreamExt};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use keyspaces::export::Export;
use keyspaces::{DEFAULT, ETCD, KeyspaceError};
use member::Context;
use replica_reader::{Basis, Cluster};
use service_kit::{ApiError, Identity, Importer, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler};

use crate::file::{eventual_pages, keyspace_file};
use crate::routes::export_refusal;

const MEDIA_TYPE: &str = "application/octet-stream";
/// The longest silence in an upload.
const SILENCE_MAX: Duration = Duration::from_secs(60);

struct Routes {
    cluster: Arc<Cluster>,
    allows_anonymous: bool,
    /// By the name of the model.
    importers: BTreeMap<&'static str, Option<Arc<dyn Importer>>>,
}

/// Both need role `root`.
pub(crate) fn routes(context: &Context, cluster: Arc<Cluster>) -> Vec<Route> {
    let allows_anonymous = context.config.allows_anonymous_backups;
    let served = Arc::new(Routes { cluster, allows_anonymous, importers: context.importers() });
    let path = format!("{PATH}{{keyspace}}");
    let routes = vec![
        Route::get(&path, Access::Root, Some(describe_export()), handler(&served, Routes::export)),
        Route::put(&path, Access::Root, Some(describe_import()), handler(&served, Routes::import)),
    ];
    context.forwarder.to_hosts(routes, |request, _| Some(Target::first_shard(keyspace_of(request))))
}

impl Routes {
    async fn export(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = keyspace_of(&request);
        let (model, _) = self.find(&name).await?;
        let file = self.whole_file(&name, caller.name().is_none() && !self.allows_anonymous).await?;
        let file = match FileFormat::of(&model) {
            FileFormat::Keyspace => Ok(file),
            FileFormat::Eventual => keyspace_file(&model, eventual_pages(file)),
            FileFormat::Etcd | FileFormat::Rdb | FileFormat::Znodes => keyspace_file(&model, file),
        };
        let data = file.map_err(ApiError::conflict)?.data;
        let mut response = Response::new(BodyExt::boxed_unsync(StreamBody::new(data.map_ok(Frame::data))));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        Ok(response)
    }

    /// This route cannot name gaps, so it gives every acknowledged write or nothing.
    async fn whole_file(&self, name: &str, is_anonymous: bool) -> Result<Export, ApiError> {
        match self.cluster.export_from(Basis::Latest, name, is_anonymous).await {
            Ok(file) if file.gaps.is_empty() => Ok(file),
            Ok(file) => Err(ApiError::unavailable(file.gaps.join("; "))),
            Err(error) => Err(export_refusal(error)),
        }
    }

    async fn import(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = keyspace_of(&request);
        let is_dry_run = json::query(&request, "dry_run").map_or(Ok(false), |text| text.parse());
        let is_dry_run =
            is_dry_run.map_err(|_| ApiError::invalid("the parameter dry_run must be true or false"))?;
        let (model, importer) = self.find(&name).await?;
        let (mut body, mut decoder) = (request.into_body(), Decoder::default());
        while decoder.model().is_none() {
            if !receive(&mut body, &mut decoder).await.map_err(ApiError::invalid)? {
                return Err(ApiError::invalid("the body is not the backup of a keyspace"));
            }
        }
        if let Some(other) = decoder.model().filter(|other| *other != model) {
            return Err(ApiError::conflict(format_args!(
                "the keyspace {name:?} has the model {model}, and the backup {other}"
            )));
        }
        if !importer.is_empty(&name).await? {
            return Err(ApiError::conflict(format_args!("the keyspace {name:?} is not empty")));
        }
        if !is_dry_run {
            importer.import(&name, decode(decoder, body)).await.map_err(after_partial_import)?;
            caller.audit(format_args!("restored the keyspace {name}"));
        }
        Ok(json::ok(&serde_json::json!({})))
    }

    /// The keyspace's model, and what imports it.
    async fn find(&self, name: &str) -> Result<(String, &dyn Importer), ApiError> {
        let model = match name {
            DEFAULT => ETCD.to_owned(),
            _ => self.cluster.keyspaces().locate_current(name).await.map_err(refusal)?.keyspace.model,
        };
        match self.importers.get(model.as_str()) {
            Some(Some(importer)) => Ok((model, importer.as_ref())),
            Some(None) => Err(ApiError::conflict(format_args!(
                "the keyspace {name:?} has the model {model}, which is backed up by its own API: use althing snapshot"
            ))),
            None => Err(ApiError::conflict(format_args!("this member does not have the model {model}"))),
        }
    }
}

fn refusal(error: KeyspaceError) -> ApiError {
    match error {
        KeyspaceError::NotFound(_) => ApiError::not_found(error),
        _ => ApiError::unavailable(error),
    }
}

fn keyspace_of(request: &Request<Body>) -> String {
    request.uri().path().strip_prefix(PATH).unwrap_or_default().to_owned()
}

/// 503 tells a client that its request had no effect, which is not known once an import has begun.
fn after_partial_import(error: ApiError) -> ApiError {
    match error.status {
        StatusCode::SERVICE_UNAVAILABLE => {
            ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error)
        }
        _ => error,
    }
}

/// The model's data. It ends with an error unless the checksum matches.
fn decode(decoder: Decoder, body: Body) -> Body {
    let data = stream::try_unfold((decoder, body), |(mut decoder, mut body)| async move {
        loop {
            let data = decoder.take_data();
            if !data.is_empty() {
                return Ok(Some((Frame::data(data), (decoder, body))));
            }
            if !receive(&mut body, &mut decoder).await? {
                return decoder.finish().map(|_| None);
            }
        }
    });
    BodyExt::boxed_unsync(StreamBody::new(data))
}

/// Moves one frame into the decoder. False at the end.
async fn receive(body: &mut Body, decoder: &mut Decoder) -> io::Result<bool> {
    let Some(frame) = tokio::time::timeout(SILENCE_MAX, body.frame()).await? else { return Ok(false) };
    decoder.push(&frame?.into_data().unwrap_or_default())?;
    Ok(true)
}

fn describe_export() -> Operation {
    Operation::new("backup", "exportKeyspace", "Download the backup of a keyspace")
        .path("keyspace", Schema::STRING, "A keyspace of any model but etcd.")
        .response_as(
            200,
            "The file. It ends with a checksum, which althing snapshot status verifies.",
            MEDIA_TYPE,
            Schema::ANY,
        )
        .error(404, "There is no such keyspace.")
        .error(409, "The model is backed up by its own API.")
}

fn describe_import() -> Operation {
    Operation::new("backup", "importKeyspace", "Restore a backup into an empty keyspace")
        .description("The checksum is compared at the end, so a damaged upload may be restored in part.")
        .path("keyspace", Schema::STRING, "A keyspace of the backup's model.")
        .query("dry_run", Schema::of::<bool>(), "Only check the model, and that the keyspace is empty.")
        .body_as(MEDIA_TYPE, Schema::ANY)
        .status(200, "Restored.")
        .error(400, "The backup is damaged or truncated.")
        .error(404, "There is no such keyspace.")
        .error(409, "The keyspace has another model, or is not empty.")
}
