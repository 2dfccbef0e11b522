//! Moves an image out of a keyspace, or into one.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use encryption::Keyring;
use http::{Method, StatusCode};
use znodes::Image;
use zookeeper::IMPORT_PART_BYTES_MAX;

use super::file;
use super::target::Target;
use crate::rdb;
use client::api::ApiFailure;
use report::failure::Failure;
use report::output;

/// Enough for an election.
const ATTEMPTS: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Saves the keyspace, with everything that was acknowledged before this call.
///
/// # Errors
/// The member refuses, the download breaks off, or the file cannot be written. An older file stays as it was.
pub async fn save(keyspace: &Target, path: &Path, keys: Option<&Keyring>) -> Result<Image, Failure> {
    let body = keyspace.call(Method::GET, "image", Bytes::new()).await?.into_body();
    rdb::save_body(body, path, keys, file::read).await
}

/// Loads an image into an empty keyspace, whole or not at all.
///
/// # Errors
/// The keyspace refuses it, or does not answer.
pub async fn upload(target: &Target, image: &Image) -> Result<(), Failure> {
    let (file, upload) = (Bytes::from(image.to_file()), rand::random::<u64>());
    let parts = file.chunks(IMPORT_PART_BYTES_MAX);
    let bar = output::progress_bar(parts.len() as u64, "MiB");
    // An empty part ends the file.
    for (index, part) in bar.wrap_iter(parts).chain([&[][..]]).enumerate() {
        send(target, &format!("import?upload={upload}&part={index}"), file.slice_ref(part)).await?;
    }
    bar.finish_and_clear();
    Ok(())
}

/// Sending a part again does no harm.
async fn send(target: &Target, route: &str, part: Bytes) -> Result<(), ApiFailure> {
    for _ in 1..ATTEMPTS {
        match target.call(Method::POST, route, part.clone()).await {
            Err(
                ApiFailure::Unserved(_)
                | ApiFailure::Lost(_)
                | ApiFailure::Refused { status: StatusCode::GATEWAY_TIMEOUT, .. },
            ) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result.map(drop),
        }
    }
    target.call(Method::POST, route, part).await.map(drop)
}
