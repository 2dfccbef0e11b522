//! Where backups and archives are kept: a directory, or a prefix in an S3 bucket.
//!
//! ```text
//!   DESTINATION/20270131T120000Z-1a2b/            a scheduled backup: one file for each keyspace, and a manifest
//!   DESTINATION/timeline-20270131T120000Z-1a2b/   a timeline of the continuous archive
//! ```
//!
//! Members and the command line share this client. A file appears whole or not at all, and a request that stalls fails.
//!
//! Not here: what the files hold (`timeline`, `backup-files`), and when they are written or deleted (`backup`, `archive`).

mod backups;
mod checksum;
mod container;
mod credential_process;
mod credentials;
mod error;
mod housekeeping;
mod http_client;
mod issued_key;
mod local_file;
mod manifest;
mod outbound;
mod planted;
mod reading;
mod redirect;
mod s3;
mod scratch;
mod secrets;
#[cfg(test)]
mod tests;
mod time_limit;
mod variables;
mod writing;

use std::path::{Component, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use service_kit::{AllowList, Outbound};

pub use backups::{Stored, new_name, time_of};
use credentials::Credentials;
pub use error::DestinationError;
pub use housekeeping::{is_fence, is_housekeeping};
pub use manifest::{FileFormat, MANIFEST_BYTES_MAX, Source, file_name, manifest_of, subject};
pub use reading::Listed;
pub use scratch::private_directory;
pub use secrets::{UnsealError, sealed_text, unseal};
use time_limit::TimeLimit;
pub use tls::Options as TlsOptions;
pub use writing::Progress;

type Result<T, E = DestinationError> = std::result::Result<T, E>;

const S3: &str = "s3://";
/// For one operation on a directory.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(60);

/// A place for backups. Cheap to clone.
#[derive(Clone)]
pub struct Destination {
    location: String,
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    /// `None` for S3.
    directory: Option<PathBuf>,
    /// `None` for a directory, and if the variables name a key or a role.
    credentials: Option<Credentials>,
    time_limit: TimeLimit,
}

/// Whether a location is in S3.
pub fn is_remote(location: &str) -> bool {
    location.starts_with(S3)
}

/// A path as `object_store` wants it: absolute, and without `..`. The directory itself is not touched, since its mount may hang.
fn absolute(location: &str) -> std::io::Result<PathBuf> {
    let mut path = PathBuf::new();
    for component in std::path::absolute(location)?.components() {
        path.push(component);
        if component == Component::ParentDir {
            // Only the file system knows the parent of a symbolic link.
            path = path.canonicalize()?;
        }
    }
    Ok(path)
}

impl Destination {
    /// A directory, or `s3://BUCKET/PREFIX` with the settings of the `AWS_` variables. It makes no request.
    ///
    /// # Errors
    /// The location is neither, or the variables name no credentials.
    pub fn open(location: &str) -> Result<Destination> {
        Destination::open_with(location, &TlsOptions::default())
    }

    /// The same, with further CAs or a client certificate.
    ///
    /// # Errors
    /// As for [`open`](Destination::open).
    pub fn open_with(location: &str, tls: &TlsOptions) -> Result<Destination> {
        let destination = Destination::open_by(location, || outbound::of_commands(tls))?;
        destination.credentials.iter().try_for_each(Credentials::check)?;
        Ok(destination)
    }

    /// The same for a member: requests go only where `outbound` allows. Without credentials it opens too, and its requests fail.
    ///
    /// # Errors
    /// The location or a variable is malformed.
    pub fn open_through(location: &str, outbound: &Outbound) -> Result<Destination> {
        Destination::open_by(location, || Ok(outbound::of_members(outbound)))
    }

    /// Checks that a member with this process's variables could open `location`, and returns why it would lack credentials.
    /// It makes no request, and runs no command.
    ///
    /// # Errors
    /// As for [`open_through`](Destination::open_through).
    pub fn check(location: &str) -> Result<Option<DestinationError>> {
        let destination = Destination::open_through(location, &Outbound::new(AllowList::everything()))?;
        Ok(destination.credentials.and_then(|credentials| credentials.check().err()))
    }

    /// Checks that there is a key or a role to sign with. Only a request shows whether the store accepts it.
    ///
    /// # Errors
    /// There is neither.
    pub fn find_credentials(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            match &self.credentials {
                Some(credentials) => credentials.key().await.map(drop),
                None => Ok(()),
            }
        })
    }

    fn open_by(
        location: &str,
        outbound: impl FnOnce() -> Result<Outbound, error::Cause>,
    ) -> Result<Destination> {
        let unusable = |source| DestinationError::Unusable { location: location.to_owned(), source };
        let (store, prefix, directory, credentials): (Arc<dyn ObjectStore>, _, _, _) =
            match location.strip_prefix(S3) {
                Some(rest) if !rest.is_empty() && !rest.starts_with('/') => {
                    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                    let connector = outbound().and_then(http_client::Connector::new).map_err(unusable)?;
                    let (settings, credentials) = s3::settings(bucket, &connector.outbound)?;
                    let store = checksum::client(settings, connector);
                    (
                        Arc::new(store.map_err(|error| unusable(error.into()))?),
                        Path::parse(prefix),
                        None,
                        credentials,
                    )
                }
                _ if location.contains("://") => {
                    return Err(unusable("it is neither a directory nor s3://BUCKET/PREFIX".into()));
                }
                _ => {
                    let directory = absolute(location).map_err(|error| unusable(error.into()))?;
                    let store = LocalFileSystem::new().with_fsync(true);
                    (Arc::new(store), Path::from_absolute_path(&directory), Some(directory), None)
                }
            };
        let prefix = prefix.map_err(|error| unusable(error.into()))?;
        let (location, time_limit) =
            (location.trim_end_matches('/').to_owned(), TimeLimit::new(DIRECTORY_TIMEOUT));
        Ok(Destination { location, store, prefix, directory, credentials, time_limit })
    }

    /// Where it is.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// What `althing snapshot restore` takes for the backup or timeline `name`.
    pub fn location_of(&self, name: &str) -> String {
        format!("{}/{name}", self.location)
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').filter(|part| !part.is_empty()).fold(self.prefix.clone(), Path::join)
    }

    fn place(&self, directory: &str, file: &str) -> String {
        match directory {
            "" => self.location_of(file),
            _ => self.location_of(&format!("{directory}/{file}")),
        }
    }

    /// Limits the time of an operation on a directory. In S3 each HTTP request has a limit of its own.
    async fn in_time<T: Send + 'static>(
        &self,
        operation: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> object_store::Result<T> {
        if self.directory.is_some() { self.time_limit.run(operation).await } else { operation.await }
    }

    fn failure(&self, error: object_store::Error) -> DestinationError {
        DestinationError::of_store(&self.location, error)
    }
}
