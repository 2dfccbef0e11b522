//! memcached, from its statistics alone. No item is read.

mod connection;

use migrate::Endpoint;
use redis_machine::memcached::VALUE_BYTES_MAX;
use redis_store::RedisModel;
use report::failure::Failure;
use report::output;

use crate::Options;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::guard::{self, Guard};
use crate::rehearsal::Rehearsal;
use crate::sizing::{Data, Needs, Storage, size_option};
use connection::{Connection, Stats};

/// What memcached counts for an item besides its key and value: the header, the CAS value and the line end.
const ITEM_OVERHEAD_BYTES: u64 = 59;
/// The statistics have only the sum of key and value, and the split hardly matters.
const USUAL_KEY_BYTES: u64 = 24;
const REHEARSED_BYTES_MAX: u64 = 1 << 20;

/// No server can see this setting, so every report has it.
const CLIENT_REPLICATION: &str = "turn it off in every client, such as PHP's memcached.sess_number_of_replicas: \
    all members share one store, so a late copy of a write or a delete undoes a newer one";

/// A statistic that shows a feature in use unless it has the `idle` value. `e2e moving lists` checks that Althing lacks each.
struct Sign {
    statistic: &'static str,
    idle: &'static str,
    blocks: bool,
    name: &'static str,
    detail: &'static str,
}

#[rustfmt::skip]
const SIGNS: [Sign; 6] = [
    Sign { statistic: "udpport", idle: "0", blocks: true, name: "UDP", detail: "Althing serves only TCP" },
    Sign { statistic: "extstore_limit_maxbytes", idle: "0", blocks: true, name: "extstore", detail: "Althing keeps every item in memory" },
    Sign { statistic: "proxy_enabled", idle: "no", blocks: true, name: "proxy", detail: "Althing routes to no other servers" },
    Sign { statistic: "evictions", idle: "on", blocks: true, name: "disable-evictions", detail: "a full keyspace evicts, and does not refuse writes" },
    Sign { statistic: "flush_enabled", idle: "yes", blocks: false, name: "disable-flush-all", detail: "only a role can forbid flush_all" },
    Sign { statistic: "log_watcher_sent", idle: "0", blocks: false, name: "watch", detail: "this command answers ERROR" },
];

pub(crate) async fn examine(
    endpoint: &Endpoint,
    options: &Options,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    if options.keyspace.as_deref().is_some_and(|name| name != memcached_port::KEYSPACE) {
        return Err(
            Failure::new("memcached's items go to the keyspace memcached").next("leave out --keyspace")
        );
    }
    let (mut connection, mut general) = Connection::open(endpoint).await?;
    assessment.version = general.get("version").map(excerpt);
    assessment.not_seen("single commands and their flags, which memcached does not show, even with --watch");
    assessment.not_seen("the other servers that clients spread their keys over: add up their sizes");
    assessment.warn(Finding::new("client", "client-side replication", CLIENT_REPLICATION));
    let settings = connection.stats("settings").await?.unwrap_or_else(|| {
        assessment.not_seen("settings, such as UDP and the largest item: `stats settings` is refused");
        Stats::new()
    });
    // Among the general statistics, this name is a counter.
    general.remove("evictions");
    for Sign { statistic, idle, blocks, name, detail } in SIGNS {
        match settings.get(statistic).or(general.get(statistic)) {
            Some(value) if value != idle && blocks => assessment.block(Finding::new("setting", name, detail)),
            Some(value) if value != idle => assessment.warn(Finding::new("setting", name, detail)),
            _ => {}
        }
    }
    let item_bytes = check_item_size(number(&settings, "item_size_max"), assessment);

    let classes = connection.stats("items").await?.unwrap_or_default();
    let (items, limit_bytes) = (number(&general, "curr_items"), number(&general, "limit_maxbytes"));
    let in_memory = weigh_classes(&classes).unwrap_or_else(|| weigh(items, number(&general, "bytes")));
    let bytes = in_memory.saturating_add(number(&general, "extstore_bytes_used"));
    let needs = Needs::of(Data { noun: "item", items, bytes, limit_bytes, storage: Storage::Memory });
    let set = item_bytes.map(|bytes| (RedisModel::ITEM_BYTES_OPTION, bytes));
    let guard = Guard {
        requires_login: !endpoint.login.is_empty(),
        is_local: settings.get("inter").is_some_and(|addresses| guard::is_loopback(addresses)),
        ..Guard::of_transport(Some(endpoint), &options.credentials)
    };
    assessment.member_flags.push(guard.listen_flag(memcached_port::KEYSPACE, 11211));
    assessment.commands.push(needs.keyspace_command(
        memcached_port::KEYSPACE,
        redis_store::MODEL,
        set.as_slice(),
    ));
    if guard.requires_login {
        // Only `root` may set the limit.
        Guard { requires_login: true, ..Guard::default() }.plan_client_port(assessment);
        guard::plan_user(memcached_port::KEYSPACE, assessment);
    }
    if let limit_mib @ 1.. = limit_bytes.max(bytes).div_ceil(1 << 20) {
        assessment.commands.push(limit_command(limit_mib, guard));
    }
    assessment.needs = Some(needs);
    Ok(())
}

fn limit_command(limit_mib: u64, guard: Guard) -> String {
    let limit = format!(r"cache_memlimit {limit_mib}\r\nquit\r\n");
    let client = if guard.uses_tls { "openssl s_client -quiet MEMBER:11211" } else { "nc MEMBER 11211" };
    match guard.requires_login {
        true => format!(
            r#"login='root PASSWORD'; printf 'set login 0 0 %d\r\n%s\r\n{limit}' ${{#login}} "$login" | {client}"#
        ),
        false => format!("printf '{limit}' | {client}"),
    }
}

fn number(stats: &Stats, name: &str) -> u64 {
    stats.get(name).and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// Returns the limit on items that the keyspace needs, if that is above the default.
fn check_item_size(bytes: u64, assessment: &mut Assessment) -> Option<u64> {
    // memcached's limit includes the header, so a byte more still fits.
    if bytes <= VALUE_BYTES_MAX as u64 + 1 {
        return None;
    }
    let limit = size_option(RedisModel::ITEM_BYTES_OPTION, bytes);
    if limit.is_none() {
        let detail = format!("no keyspace takes items of {}", output::size(bytes));
        assessment.block(Finding::new("size", "max-item-size", detail));
    }
    limit
}

/// By the mean size in each slab class. `None` if the server does not tell it.
fn weigh_classes(stats: &Stats) -> Option<u64> {
    let classes = stats.keys().filter_map(|name| name.strip_suffix("mem_requested"));
    let weight = |class| {
        weigh(number(stats, &format!("{class}number")), number(stats, &format!("{class}mem_requested")))
    };
    classes.map(weight).reduce(u64::saturating_add)
}

/// What so many items, which take `source_bytes` in memcached, take in a keyspace.
fn weigh(items: u64, source_bytes: u64) -> u64 {
    let content_bytes = (source_bytes / items.max(1)).saturating_sub(ITEM_OVERHEAD_BYTES);
    let (rehearsed_bytes, mut rehearsal) = (content_bytes.min(REHEARSED_BYTES_MAX), Rehearsal::new());
    let key_bytes = rehearsed_bytes.clamp(1, USUAL_KEY_BYTES);
    let [key, value] =
        [key_bytes, rehearsed_bytes.saturating_sub(key_bytes)].map(|len| vec![b'x'; len as usize]);
    rehearsal.store_item(key.into(), value.into());
    (rehearsal.weigh_and_clear() + (content_bytes - rehearsed_bytes)).saturating_mul(items)
}
