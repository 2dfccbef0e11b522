//! Who holds a lock: this process's label, and the holder that it waits for.

use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::time::Duration;

use client::Client;
use lock_service::api::Listing;
use report::escape;

use super::api::path;

/// Keeps a label below the server's limit of 256 bytes.
const USER_CHARS_MAX: usize = 24;
/// A shorter wait needs no explanation.
const QUIET_WAIT: Duration = Duration::from_secs(2);

/// Such as `ann@web-1, pid 4242`.
pub fn label() -> String {
    let user =
        std::env::var("USER").unwrap_or_else(|_| format!("uid {}", rustix::process::getuid().as_raw()));
    let host = registry_agent::name::host_name().unwrap_or_else(|_| "unknown".to_owned());
    format!("{user:.USER_CHARS_MAX$}@{host}, pid {}", std::process::id())
}

/// Tells a person at a terminal why the command does not go on. It stays silent if it cannot find out, as against etcd.
pub async fn explain_wait(client: Client, name: &str) -> Infallible {
    if io::stderr().is_terminal() && !client.json {
        tokio::time::sleep(QUIET_WAIT).await;
        let encoded: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
        if let Ok(Listing { locks, .. }) =
            client.api_get(&format!("{}&name={encoded}", path(&client, ""))).await
            && let Some(holder) =
                locks.first().filter(|lock| !lock.waiters.is_empty()).and_then(|lock| lock.holders.first())
        {
            let owner = holder.owner().unwrap_or_else(|| format!("lease {}", holder.lease));
            eprintln!("{}", escape::controls(format_args!("waiting for {name}, which is held by {owner}")));
        }
    }
    std::future::pending().await
}
