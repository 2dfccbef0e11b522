//! A ZooKeeper keyspace, as the commands reach it.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use keyspaces::DEFAULT;
use tonic::body::Body;
use znode_store::MODEL;
use zookeeper::{API_PATH, Summary};

use client::Client;
use client::api::ApiFailure;
use report::failure::Failure;

/// Where an import goes without `--keyspace`.
const KEYSPACE: &str = "zookeeper";
/// Covers an election, and the loading of a large image.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A ZooKeeper keyspace that exists.
pub struct Target {
    client: Client,
    path: String,
    summary: Summary,
}

impl Target {
    /// The client's keyspace, or `zookeeper`; `None` if that is no ZooKeeper keyspace.
    ///
    /// # Errors
    /// The cluster's refusal, or no answer.
    pub async fn find(client: &Client) -> Result<Option<Target>, Failure> {
        let path = format!("{API_PATH}{}", name(client));
        // A connection that names a keyspace speaks etcd's API to it.
        let client = client.in_keyspace(DEFAULT).with_timeout(TIMEOUT);
        match client.api_get(&path).await {
            Ok(summary) => Ok(Some(Target { client, path, summary })),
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
            Failure::new(format_args!("there is no ZooKeeper keyspace {name:?}")).next(format_args!(
                "althing keyspace create {name} --model {MODEL}, or name another with --keyspace"
            ))
        })
    }

    /// The same, which must have no nodes but ZooKeeper's own.
    ///
    /// # Errors
    /// As [`Target::open`], or it has.
    pub async fn empty(client: &Client) -> Result<Target, Failure> {
        let target = Target::open(client).await?;
        if target.summary.is_empty {
            return Ok(target);
        }
        let (name, nodes) = (name(client), target.summary.nodes);
        Err(Failure::new(format_args!("the keyspace {name:?} is not empty: it has {nodes} nodes"))
            .next("use a new keyspace, or delete this one and create it again"))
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
