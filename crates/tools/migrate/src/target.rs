//! A keyspace whose model has a JSON API of its own for backups: Redis and ZooKeeper.

use backup_files::retry::{ATTEMPTS, RETRY_DELAY, TIMEOUT};
use bytes::Bytes;
use client::Client;
use client::api::ApiFailure;
use http::{Method, StatusCode};
use keyspaces::DEFAULT;
use report::failure::Failure;
use serde::de::DeserializeOwned;
use tonic::body::Body;

/// What a model's API says about a keyspace.
pub trait Contents: DeserializeOwned {
    /// The model. An import without `--keyspace` goes to the keyspace of this name.
    const MODEL: &str;
    /// The model's name for people.
    const TITLE: &str;
    /// Followed by a keyspace's name.
    const PATH: &str;
    /// How to get an empty keyspace.
    const HOW_TO_EMPTY: &str;

    /// What the keyspace holds, for people; `None` if it is empty.
    fn describe(&self) -> Option<String>;
}

/// A keyspace that exists.
pub struct Target<C> {
    client: Client,
    path: String,
    /// What it held when it was found.
    pub contents: C,
}

impl<C: Contents> Target<C> {
    /// The client's keyspace; `None` if it has another model.
    ///
    /// # Errors
    /// The cluster's refusal, or no answer.
    pub async fn find(client: &Client) -> Result<Option<Target<C>>, Failure> {
        let path = format!("{}{}", C::PATH, Self::name(client));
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
    pub async fn open(client: &Client) -> Result<Target<C>, Failure> {
        let (name, title, model) = (Self::name(client), C::TITLE, C::MODEL);
        Target::find(client).await?.ok_or_else(|| {
            Failure::new(format_args!("there is no {title} keyspace {name:?}")).next(format_args!(
                "althing keyspace create {name} --model {model}, or name another with --keyspace"
            ))
        })
    }

    /// The same, which must be empty.
    ///
    /// # Errors
    /// As [`Target::open`], or it is not.
    pub async fn empty(client: &Client) -> Result<Target<C>, Failure> {
        let (target, name) = (Self::open(client).await?, Self::name(client));
        let Some(held) = target.contents.describe() else { return Ok(target) };
        Err(Failure::new(format_args!("the keyspace {name:?} is not empty: it has {held}"))
            .next(C::HOW_TO_EMPTY))
    }

    /// Starts a download.
    ///
    /// # Errors
    /// The cluster's refusal, or no answer.
    pub async fn get(&self, route: &str) -> Result<Body, ApiFailure> {
        let path = format!("{}/{route}", self.path);
        Ok(self.client.api_stream(Method::GET, &path, Bytes::new()).await?.into_body())
    }

    /// Sends one request, once, and returns its answer.
    ///
    /// # Errors
    /// The cluster's refusal, or no answer.
    pub async fn call(&self, route: &str, body: Bytes) -> Result<Body, ApiFailure> {
        let path = format!("{}/{route}", self.path);
        Ok(self.client.api_stream(Method::POST, &path, body).await?.into_body())
    }

    /// Sends requests in order. After an outage it starts again with the first, which must do no harm.
    ///
    /// # Errors
    /// The cluster's refusal, or a long outage.
    pub async fn post(&self, route: &str, bodies: &[Bytes]) -> Result<(), ApiFailure> {
        let path = format!("{}/{route}", self.path);
        let attempt = async || {
            for body in bodies {
                self.client.api_stream(Method::POST, &path, body.clone()).await?;
            }
            Ok(())
        };
        for _ in 1..ATTEMPTS {
            match attempt().await {
                Err(
                    ApiFailure::Unserved(_)
                    | ApiFailure::Lost(_)
                    | ApiFailure::Refused { status: StatusCode::GATEWAY_TIMEOUT, .. },
                ) => tokio::time::sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
        attempt().await
    }

    /// The name of the keyspace that a client means.
    pub fn name(client: &Client) -> &str {
        client.keyspace().unwrap_or(C::MODEL)
    }
}
