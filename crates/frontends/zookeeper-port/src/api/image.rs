//! Backup and import: a keyspace as the file of a [`zookeeper_machine::Image`].

use std::str::FromStr;

use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use service_kit::{ApiError, Importer, StoreError, json};
use serving::http::Body;
use serving::routes::Pending;
use tokio_stream::StreamExt;
use zookeeper_machine::{Command, Import, ImportError};
use zookeeper_store::Store;

use super::Api;

/// The largest part of a file that one request may bring.
pub const IMPORT_PART_BYTES_MAX: usize = 1 << 20;

impl Importer for Api {
    fn is_empty<'a>(&'a self, keyspace: &'a str) -> Pending<'a, Result<bool, ApiError>> {
        Box::pin(async move { Ok(self.open(keyspace).await?.replica().statistics().is_empty) })
    }

    fn import<'a>(&'a self, keyspace: &'a str, data: Body) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(self.import_image(keyspace, data))
    }
}

impl Api {
    /// The model's backup file, with every write that was acknowledged before this call.
    pub(super) async fn export_image(&self, keyspace: &str) -> Result<Body, ApiError> {
        let is_anonymous = !self.allows_anonymous_backups && !self.host.users().is_enabled();
        let refusal = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::PermissionDenied => ApiError::denied(error),
            _ => ApiError::unavailable(error),
        };
        let state = self.open(keyspace).await?.export(is_anonymous).await.map_err(refusal)?;
        let chunks = zookeeper_store::image_file(state).data;
        Ok(StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))).boxed_unsync())
    }

    /// Loads an image whole or not at all.
    async fn import_image(&self, keyspace: &str, mut image: Body) -> Result<(), ApiError> {
        let (store, upload) = (self.open(keyspace).await?, rand::random());
        let (mut pending, mut index) = (BytesMut::new(), 0);
        loop {
            while pending.len() < IMPORT_PART_BYTES_MAX
                && let Some(frame) = image.frame().await
            {
                pending.extend_from_slice(&frame.map_err(ApiError::invalid)?.into_data().unwrap_or_default());
            }
            let part = pending.split_to(pending.len().min(IMPORT_PART_BYTES_MAX)).freeze();
            let is_end = part.is_empty();
            load(&store, upload, index, part, self.keyspaces.is_restoring()).await?;
            if is_end {
                return Ok(());
            }
            index += 1;
        }
    }
}

pub(super) fn response(image: Body) -> Response<Body> {
    let mut response = Response::new(image);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response
}

/// Takes one part of a file. An empty part ends the file, and loads it.
pub(super) async fn import(
    store: &Store,
    request: Request<Body>,
    is_restore: bool,
) -> Result<Response<Body>, ApiError> {
    let (upload, index) = (number(&request, "upload")?, number(&request, "part")?);
    load(
        store,
        upload,
        index,
        json::read_bytes(request.into_body(), IMPORT_PART_BYTES_MAX).await?,
        is_restore,
    )
    .await?;
    Ok(json::ok(&serde_json::json!({})))
}

/// The restore of a cluster ignores the quota, which a keyspace can exceed when it is saved.
async fn load(store: &Store, upload: u64, index: u32, part: Bytes, is_restore: bool) -> Result<(), ApiError> {
    let part = Some(part).filter(|part| !part.is_empty());
    let step = Import {
        upload,
        index,
        part,
        quota_bytes: store.quota_bytes().filter(|_| !is_restore).unwrap_or(u64::MAX),
    };
    match store.propose(&Command::Import(step)).await.map_err(StoreError::from)? {
        Ok(()) => Ok(()),
        Err(error @ ImportError::Image(_)) => Err(ApiError::invalid(error)),
        Err(error) => Err(ApiError::conflict(error)),
    }
}

fn number<T: FromStr>(request: &Request<Body>, name: &str) -> Result<T, ApiError> {
    let value = json::query(request, name).and_then(|text| text.parse().ok());
    value.ok_or_else(|| ApiError::invalid(format_args!("the parameter {name} must be a whole number")))
}
