//! Backups of keyspaces whose model this program does not know. [`api_types::backup`] has the format.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api_types::backup::{Decoder, MAGIC, PATH};
use api_types::keyspace::{self, KeyspaceInfo};
use bytes::Bytes;
use client::Client;
use client::api::ApiFailure;
use destination::FileFormat;
use encryption::{FileReader, Keyring};
use http::{Method, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use keyspaces::DEFAULT;
use report::failure::{Failure, Outcome};
use report::output;
use serde_json::json;
use tonic::async_trait;
use tonic::body::Body;

use crate::file::{chunks_of, magic, save_chunks, unreadable};
use crate::format::{BackupFile, Format, Restore, Verified};
use crate::retry::TIMEOUT;

const CHUNK_BYTES: u64 = 256 << 10;
/// A restore is one request, which is given up if it is slower than this.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// A file that has been verified. It stays open, and is not held in memory.
struct Backup {
    file: Arc<FileReader>,
    model: String,
    data_bytes: u64,
}

/// A model's own bytes, with its name and a checksum.
pub struct GenericFormat;

#[async_trait(?Send)]
impl Format for GenericFormat {
    fn model(&self) -> Option<&'static str> {
        None
    }

    fn matches_file(&self, path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure> {
        Ok(magic(path, keys)? == Some(MAGIC))
    }

    async fn matches_keyspace(&self, client: &Client) -> Result<bool, Failure> {
        let path = format!("{}/{}", keyspace::PATH, client.keyspace().unwrap_or(DEFAULT));
        match api(client).api_get::<KeyspaceInfo>(&path).await {
            Ok(keyspace) => Ok(FileFormat::of(&keyspace.model) == FileFormat::Keyspace),
            Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(false),
            Err(failure) => Err(failure.into()),
        }
    }

    async fn save(&self, client: &Client, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        let route = format!("{PATH}{}", client.keyspace().unwrap_or(DEFAULT));
        let response = api(client).api_stream(Method::GET, &route, Bytes::new()).await?;
        Ok(Box::new(save_chunks(chunks_of(response.into_body()), path, keys, Backup::read).await?))
    }

    fn read(&self, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        Ok(Box::new(Backup::read(path, keys)?))
    }
}

#[async_trait(?Send)]
impl BackupFile for Backup {
    fn model(&self) -> &str {
        &self.model
    }

    fn report(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        let Backup { model, data_bytes, .. } = self;
        if !client.json {
            return output::line(format_args!(
                "{what}: {data_bytes} bytes of a keyspace of the model {model}"
            ));
        }
        let mut fields = json!({ "model": model, "bytes": data_bytes });
        if let Some(keyspace) = keyspace {
            fields["keyspace"] = keyspace.into();
        }
        output::json(&fields)
    }

    async fn check_target(&self, client: &Client) -> Result<(), Failure> {
        let route = format!("{}?dry_run=true", self.route(client)?);
        // The header suffices for a dry run.
        self.upload(client, &route, self.file.size().min(CHUNK_BYTES)).await
    }

    async fn restore(&self, client: &Client, _: Restore) -> Result<(), Failure> {
        self.check_target(client).await?;
        self.upload(client, &self.route(client)?, self.file.size()).await.inspect_err(|_| {
            output::warning("the keyspace may hold a part of the backup; delete it, and start again");
        })
    }
}

impl Backup {
    fn read(path: &Path, keys: Option<&Keyring>) -> Result<Backup, Failure> {
        let verify = || {
            let (mut file, mut decoder) = (FileReader::open(path, keys)?, Decoder::default());
            let (mut chunk, mut data_bytes) = (Vec::new(), 0);
            while (&mut file).take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
                decoder.push(&chunk)?;
                data_bytes += decoder.take_data().len() as u64;
                chunk.clear();
            }
            Ok(Backup { model: decoder.finish()?, file: Arc::new(file), data_bytes })
        };
        verify().map_err(|error| unreadable(path.display(), error))
    }

    fn route(&self, client: &Client) -> Result<String, Failure> {
        client.keyspace().map(|name| format!("{PATH}{name}")).ok_or_else(|| {
            Failure::new(format_args!("this needs a keyspace of the model {}", self.model))
                .next("--keyspace NAME")
        })
    }

    /// Sends the first `size` bytes.
    async fn upload(&self, client: &Client, route: &str, size: u64) -> Result<(), Failure> {
        let body = || {
            let file = self.file.clone();
            let chunks = (0..size).step_by(CHUNK_BYTES as usize).map(move |offset| {
                let mut chunk = vec![0; (size - offset).min(CHUNK_BYTES) as usize];
                file.read_exact_at(&mut chunk, offset)?;
                io::Result::Ok(Frame::data(Bytes::from(chunk)))
            });
            Body::new(StreamBody::new(tokio_stream::iter(chunks)))
        };
        let client = api(client).with_timeout(TIMEOUT + Duration::from_secs(size / BYTES_PER_SECOND_MIN));
        client.api_upload(Method::PUT, route, "application/octet-stream", &body).await?;
        Ok(())
    }
}

/// A connection that names a keyspace would speak etcd's API to it.
fn api(client: &Client) -> Client {
    client.in_keyspace(DEFAULT).with_timeout(TIMEOUT)
}
