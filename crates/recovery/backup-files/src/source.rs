//! Where a backup comes from: a running cluster, or whatever else can export keyspaces.

use std::path::Path;
use std::time::Duration;

use api_types::backup::manifest::{EXPORT_PATH, Entry, GAP_HEADER, Manifest};
use api_types::backup::status::SAVED_PATH;
use bytes::Bytes;
use client::api::ApiFailure;
use client::{Cause, Client};
use destination::Source;
use encryption::Keyring;
use http::{HeaderValue, Method, StatusCode};
use keyspaces::export::Export;
use percent_encoding::percent_decode;
use report::failure::Failure;
use tonic::async_trait;

use crate::file::{chunks_of, save_chunks};
use crate::format::{Formats, Verified};

/// Covers a member's wait for a quorum: of group 0 for the list, and of each shard in turn for a file.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(300);
/// The backup is safe by then, so the command does not wait long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A running cluster.
pub(crate) struct Cluster {
    member: Client,
    manifest: Manifest,
    /// Whether an endpoint that was asked has no quorum, or is being restored.
    pub(crate) has_seen_gaps: bool,
}

impl Cluster {
    /// Prefers an endpoint that has a quorum. `None` for etcd, and for a keyspace's own port.
    pub(crate) async fn find(client: &Client) -> Result<Option<Cluster>, Failure> {
        let (mut survivor, mut failure) = (None, None);
        for (_, member) in client.each() {
            let member = member.without_login().with_timeout(LIST_TIMEOUT);
            match member.api_get::<Manifest>(EXPORT_PATH).await {
                Ok(manifest) if manifest.gaps().is_empty() => {
                    return Ok(Some(Cluster { member, manifest, has_seen_gaps: survivor.is_some() }));
                }
                Ok(manifest) => {
                    survivor = survivor.or(Some(Cluster { member, manifest, has_seen_gaps: true }))
                }
                Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => return Ok(None),
                Err(refusal @ ApiFailure::Refused { .. }) => return Err(refusal.into()),
                Err(ApiFailure::Unserved(error)) if error.cause > Cause::Unreachable => {
                    failure = Some(error.into())
                }
                Err(silence) => failure = failure.or(Some(silence.into())),
            }
        }
        survivor.map(Some).ok_or_else(|| failure.unwrap_or_else(|| Failure::new("no endpoint was given")))
    }

    /// The same, for a caller that needs a cluster.
    pub(crate) async fn open(client: &Client) -> Result<Cluster, Failure> {
        Cluster::find(client).await?.ok_or_else(|| {
            Failure::new("this endpoint lists no keyspaces: it is etcd, or a keyspace's own port")
                .next("--endpoints with the client port of a member")
        })
    }

    /// Tells the member that a complete backup is stored, so that `doctor` knows of it.
    pub(crate) async fn report_saved(&self) {
        let member = self.member.with_timeout(REPORT_TIMEOUT);
        match member.api_send::<serde_json::Value>(Method::POST, SAVED_PATH, &()).await {
            // A member of release 0.8.0 keeps no record.
            Ok(_)
            | Err(ApiFailure::Refused {
                status: StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED,
                ..
            }) => {}
            Err(failure) => report::output::warning(format_args!(
                "the backup is saved, but `althing doctor` may not know of it: {}",
                Failure::from(failure).what()
            )),
        }
    }

    /// Has the member take a cut, which all exports are then from.
    pub(crate) async fn at_one_moment(self) -> Result<Cluster, Failure> {
        let manifest =
            self.member.with_timeout(EXPORT_TIMEOUT).api_send(Method::POST, EXPORT_PATH, &()).await?;
        Ok(Cluster { manifest, ..self })
    }
}

#[async_trait(?Send)]
impl Source for Cluster {
    fn manifest(&self) -> Manifest {
        self.manifest.clone()
    }

    async fn export(&self, entry: &Entry) -> Result<Option<Export>, Failure> {
        let query = self.manifest.cut.as_ref().map(|cut| format!("?cut={cut}")).unwrap_or_default();
        let path = format!("{EXPORT_PATH}/{}{query}", entry.name);
        let response =
            match self.member.with_timeout(EXPORT_TIMEOUT).api_stream(Method::GET, &path, Bytes::new()).await
            {
                Err(ApiFailure::Refused { status: StatusCode::PRECONDITION_FAILED, .. }) => return Ok(None),
                response => response?,
            };
        let decode = |gap: &HeaderValue| percent_decode(gap.as_bytes()).decode_utf8_lossy().into_owned();
        let gaps = response.headers().get_all(GAP_HEADER).iter().map(decode).collect();
        Ok(Some(Export { gaps, ..Export::of(chunks_of(response.into_body())) }))
    }
}

/// Saves what [`Source::export`] has returned, and verifies it.
pub(crate) async fn save(
    formats: Formats,
    client: &Client,
    entry: &Entry,
    export: Option<Export>,
    path: &Path,
    keys: Option<&Keyring>,
) -> Result<Verified, Failure> {
    let format = formats.of_model(&entry.model);
    let Some(export) = export else {
        return format.save_latest(&client.in_keyspace(&entry.name), path, keys).await;
    };
    let file = save_chunks(export.data, path, keys, |path, keys| {
        let file = format.read(path, keys)?;
        file.require_checksum("the download").map(|()| file)
    });
    file.await
}
