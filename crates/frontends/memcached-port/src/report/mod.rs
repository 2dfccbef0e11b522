//! The answers to `stats`, with every name that memcached has. The names that never have a value here are in `constants.txt`.

use redis_machine::memcached::DEFAULT_MEMORY_MIB;
use redis_store::{Gauges, Summary, unix_ms};
use serving::Peer;

use crate::backend::{Backend, Unavailable};
use crate::command::VERSION;

pub(crate) type Lines = Vec<(&'static str, String)>;

/// The answer to `stats GROUP`; `None` for a group that does not exist.
pub(crate) async fn lines(
    backend: &Backend,
    peer: &Peer,
    group: &[u8],
) -> Result<Option<Lines>, Unavailable> {
    let (summary, gauges) = backend.summary().await?;
    let limit_bytes = gauges.map(|gauges| limit_bytes(&summary, &gauges));
    let (title, mut lines) = match group {
        b"" => ("[general]", general(backend, &summary, limit_bytes)),
        b"settings" => ("[settings]", settings(backend, peer, &summary, limit_bytes)),
        b"sizes" => ("[sizes]", Vec::new()),
        // There are no slabs. Monitoring tools ask for these all the same.
        b"slabs" => ("[slabs]", vec![("total_malloced", summary.statistics.used_memory.to_string())]),
        b"items" | b"cachedump" => return Ok(Some(Vec::new())),
        _ => return Ok(None),
    };
    let constants = include_str!("constants.txt").lines().skip_while(|line| *line != title).skip(1);
    lines.extend(
        constants.map_while(|line| line.split_once(' ')).map(|(name, value)| (name, value.to_owned())),
    );
    Ok(Some(lines))
}

/// The size at which items are evicted: the setting, unless the quota or the members' memory applies first.
fn limit_bytes(summary: &Summary, gauges: &Gauges) -> u64 {
    let setting = match summary.settings.number("maxmemory").unsigned_abs() {
        // The first item brings the default.
        0 if summary.statistics.counters.changes == 0 && summary.statistics.keys[0].0 == 0 => {
            u64::from(DEFAULT_MEMORY_MIB) << 20
        }
        setting => setting,
    };
    [setting, gauges.limit_bytes].into_iter().filter(|limit| *limit > 0).min().unwrap_or(0)
}

fn threads() -> usize {
    tokio::runtime::Handle::current().metrics().num_workers()
}

fn general(backend: &Backend, summary: &Summary, limit_bytes: Option<u64>) -> Lines {
    let (keyspace, process) = (&summary.statistics, serving::process::recent());
    let mut lines = vec![
        ("version", VERSION.to_owned()),
        ("rusage_user", format!("{:.6}", process.user_cpu_seconds())),
        ("rusage_system", format!("{:.6}", process.system_cpu_seconds)),
    ];
    let numbers = [
        ("pid", std::process::id().into()),
        ("time", unix_ms().unsigned_abs() / 1000),
        ("pointer_size", usize::BITS.into()),
        ("threads", threads() as u64),
        ("max_connections", process.max_fds),
        ("bytes", keyspace.used_memory),
        ("curr_items", keyspace.keys[0].0 as u64),
        ("evictions", keyspace.counters.evicted),
        ("reclaimed", keyspace.counters.expired),
    ];
    let limit = limit_bytes.map(|bytes| ("limit_maxbytes", bytes));
    let numbers = numbers.into_iter().chain(limit).chain(backend.stats.counts());
    lines.extend(numbers.map(|(name, number)| (name, number.to_string())));
    lines
}

fn settings(backend: &Backend, peer: &Peer, summary: &Summary, limit_bytes: Option<u64>) -> Lines {
    let flag = |is_on| if is_on { "yes" } else { "no" }.to_owned();
    let needs_login = backend.host.users().on_port(peer).is_enabled();
    // The first item brings a policy that evicts, together with a limit.
    let evicts = summary.settings.text("maxmemory-policy") != "noeviction"
        || summary.settings.number("maxmemory") == 0;
    let mut lines = Vec::from_iter(limit_bytes.map(|bytes| ("maxbytes", bytes.to_string())));
    lines.extend([
        ("maxconns", serving::process::recent().max_fds.to_string()),
        ("tcpport", backend.advertised_port().unwrap_or(0).to_string()),
        ("evictions", if evicts { "on" } else { "off" }.to_owned()),
        ("num_threads", threads().to_string()),
        ("item_size_max", backend.item_bytes().unwrap_or(1 << 20).to_string()),
        ("auth_enabled_sasl", flag(needs_login)),
        ("auth_enabled_ascii", flag(needs_login)),
        ("ssl_enabled", flag(peer.is_secure)),
    ]);
    lines
}
