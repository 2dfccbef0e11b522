//! A Redis keyspace, as the commands reach it.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use keyspaces::DEFAULT;
use tonic::body::Body;

use client::Client;
use client::api::ApiFailure;
use client::rdb::{Contents, PATH};
use report::failure::Failure;

/// Where an import goes without `--keyspace`.
const KEYSPACE: &str = "redis";
/// Covers an election, and the decoding of a large value.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A Redis keyspace that exists.
pub struct Target {
    client: Client,
    path: String,
    pub(super) contents: Contents,
}

impl Target {
    /// The client's keyspace, or `redis`; `None` if that is no Redis keyspace.
    ///
    /// # Errors
    /// The cluster's refusal, or no answer.
    pub async fn find(client: &Client) -> Result<Option<Target>, Failure> {
        let path = format!("{PATH}{}", name(client));
        // A connection that names a keyspace speaks etcd's API to it.
        let client = client.in_keyspace(DEFAULT).with_timeout(TIMEOUT);
        match client.api_get(&path).await {
            Ok(contents) => Ok(Some(Target { client, path, contents })),
            Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            Err(failure) => Err(failure.into()),
        }
    }

    /// The same, which must exist.
    ///
    /// # Errors
    /// As [`Target::find`], or there is none.
    pub async fn open(client: &Client) -> Result<Target, Failure> {
        let name = name(client);
        Target::find(client).await?.ok_or_else(|| {
            Failure::new(format_args!("there is no Redis keyspace {name:?}")).next(format_args!(
                "althing keyspace create {name} --model redis, or name another with --keyspace"
            ))
        })
    }

    /// The same, which must be empty.
    ///
    /// # Errors
    /// As [`Target::open`], or it is not.
    pub async fn empty(client: &Client) -> Result<Target, Failure> {
        let target = Target::open(client).await?;
        match target.contents {
            Contents { keys: 0, libraries: 0, .. } => Ok(target),
            Contents { keys, libraries, .. } => Err(Failure::new(format_args!(
                "the keyspace {:?} is not empty: it has {keys} keys and {libraries} function libraries",
                name(client)
            ))
            .next("use a new keyspace, or empty it with FLUSHALL and FUNCTION FLUSH")),
        }
    }

    pub(super) async fn call(
        &self,
        method: Method,
        route: &str,
        body: Bytes,
    ) -> Result<Response<Body>, ApiFailure> {
        self.client.api_stream(method, &format!("{}/{route}", self.path), body).await
    }
}

fn name(client: &Client) -> &str {
    client.keyspace().unwrap_or(KEYSPACE)
}
