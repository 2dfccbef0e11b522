//! Whether a replica would keep its data and take writes as a master. Several of its limits apply only from then on.

use std::time::{Duration, Instant};

use redis_machine::fallback::NAME_PREFIX;
use report::failure::Failure;
use report::output;

use super::remote::Remote;
use crate::rdb::fence;

/// A full cache is always near its `maxmemory`, and the two sides count memory differently. It may be this far above it.
const CACHE_EXCESS_PERCENT_MAX: u64 = 10;

/// A promotion disconnects the server's replicas, and it may refuse writes until they are back.
const WRITABLE_WAIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fails if it would refuse writes, or evict more than a full cache does. Returns about how many bytes it will evict.
pub(super) async fn check(server: &mut Remote) -> Result<u64, Failure> {
    // An interrupted `set` may have left the import's fence.
    fence::lift(&mut server.connection).await.map_err(|error| server.failure(error))?;
    let info = server.info().await?;
    let number = |name: &str| info.get(name).parse::<u64>().ok();
    let used =
        number("used_memory").unwrap_or(0).saturating_sub(number("mem_not_counted_for_evict").unwrap_or(0));
    let limit = number("maxmemory").unwrap_or(0);
    let excess = if limit == 0 { 0 } else { used.saturating_sub(limit) };
    let excess_max =
        if info.get("maxmemory_policy") == "noeviction" { 0 } else { limit / 100 * CACHE_EXCESS_PERCENT_MAX };
    let replicas_min: u64 = server.setting("min-replicas-to-write").await?.parse().map_err(Failure::new)?;
    let stops_for_snapshot = info.get("rdb_last_bgsave_status") == "err"
        && server.setting("stop-writes-on-bgsave-error").await? == "yes"
        && !server.setting("save").await?.is_empty();
    let (problem, remedy) = if excess > excess_max {
        let [used, limit] = [used, limit].map(output::size);
        (
            format!("evict keys or refuse writes: it uses {used}, and its maxmemory is {limit}"),
            "raise its maxmemory",
        )
    } else if let Some(replicas) = number("min_slaves_good_slaves").filter(|count| *count < replicas_min) {
        (
            format!(
                "refuse writes: it has {replicas} replicas, and its min-replicas-to-write is {replicas_min}"
            ),
            "start its replicas, or lower that setting",
        )
    } else if stops_for_snapshot || info.get("aof_last_write_status") == "err" {
        ("refuse writes: it cannot write its files".to_owned(), "read its log")
    } else {
        return Ok(excess);
    };
    Err(Failure::new(format_args!("as a master, {} would {problem}", server.endpoint)).next(remedy))
}

/// Tries a write that changes nothing, since its key does not exist.
pub(super) async fn await_writable(server: &mut Remote) -> Result<(), Failure> {
    let (key, started) = (format!("{NAME_PREFIX}{:032x}", rand::random::<u128>()), Instant::now());
    while let Err(failure) = server.call(&["SET", &key, "", "XX"]).await {
        if started.elapsed() > WRITABLE_WAIT {
            return Err(Failure::new(format_args!(
                "the server is promoted, but takes no writes: {}",
                failure.what()
            ))
            .next("correct that at the server, and run this again"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
