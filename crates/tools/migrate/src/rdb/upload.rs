//! Sends a verified file to a keyspace. The member that takes it finds the shard of each key.

use std::time::Duration;

use http::{Method, StatusCode};
use redis::{Import, Part, RdbFile};
use types::Wire;

use super::dump::Dump;
use super::target::Target;
use client::api::ApiFailure;
use report::failure::Failure;
use report::output;

/// Of a request, and of a part of a large value.
const BATCH_BYTES: usize = 1 << 20;
/// What a part takes besides its key and bytes, generously, so that a batch of small keys is applied quickly.
const PART_OVERHEAD: usize = 200;
/// Enough for an election.
const ATTEMPTS: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whole values that are not sent yet.
#[derive(Default)]
struct Pending {
    parts: Vec<Part>,
    bytes: usize,
}

/// Writes the file's libraries, keys and settings.
///
/// # Errors
/// The file does not fit the keyspace, or that refuses something or does not answer.
pub async fn upload(target: &Target, Dump(file): &Dump) -> Result<(), Failure> {
    if let Some(key) = file.keys.iter().find(|key| key.db != 0 && target.contents.cluster) {
        return Err(Failure::new(format_args!(
            "the source has keys in database {}, but a keyspace with shards has only database 0",
            key.db
        ))
        .next("use a keyspace that was created with one shard"));
    }
    let write = async {
        for code in &file.libraries {
            send(target, &[Import { libraries: vec![code.clone()], ..Import::default() }]).await?;
        }
        upload_keys(target, file).await?;
        // Last, because a memory limit would get in the way of a full cache.
        send(target, &[Import { settings: file.settings.clone(), ..Import::default() }]).await
    };
    write.await.inspect_err(|_| {
        output::warning("the keyspace may hold an incomplete import; start again with an empty one")
    })
}

async fn upload_keys(target: &Target, file: &RdbFile) -> Result<(), Failure> {
    let bar = output::progress_bar(file.keys.len() as u64, "keys");
    let of_parts = |parts| Import { parts, ..Import::default() };
    let mut pending = Pending::default();
    for key in bar.wrap_iter(file.keys.iter()) {
        let parts: Vec<Part> = file.parts(key, BATCH_BYTES).collect();
        if parts.len() > 1 {
            send(target, &parts.into_iter().map(|part| of_parts(vec![part])).collect::<Vec<_>>()).await?;
            continue;
        }
        pending.bytes += PART_OVERHEAD + key.name.len() + parts[0].bytes.len();
        pending.parts.extend(parts);
        if pending.bytes >= BATCH_BYTES {
            send(target, &[of_parts(std::mem::take(&mut pending).parts)]).await?;
        }
    }
    send(target, &[of_parts(pending.parts)]).await?;
    bar.finish_and_clear();
    Ok(())
}

/// Sends requests that together hold whole values. After an outage it starts again with the first, which does no harm.
async fn send(target: &Target, imports: &[Import]) -> Result<(), Failure> {
    let attempt = async || {
        for import in imports {
            target.call(Method::POST, "import", import.to_bytes()).await?;
        }
        Ok(())
    };
    for _ in 1..ATTEMPTS {
        match attempt().await {
            Err(
                ApiFailure::Unserved(_)
                | ApiFailure::Lost(_)
                | ApiFailure::Refused { status: StatusCode::GATEWAY_TIMEOUT, .. },
            ) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return Ok(result?),
        }
    }
    Ok(attempt().await?)
}
