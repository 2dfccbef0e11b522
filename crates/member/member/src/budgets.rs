//! Keeps the process's budgets measured, exchanges allowances with the other members, and reports what is short.

use std::collections::BTreeSet;
use std::time::Duration;

use budget::memory::{self, Allowance, Footprint, ViewOwner};
use budget::{Resource, Shortage, disk};
use config::Config;
use futures_util::future::ready;
use rpc::{Codec, Method};
use service_kit::Host;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text, quoted};
use serving::spawn_blocking;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::Context;

const MEASURE_EVERY: Duration = Duration::from_millis(250);

/// With less than this above the reserve, a fast disk could fill between two ordinary measurements.
const DISK_NEAR_BYTES: u64 = 256 << 20;
const MEASURE_NEAR_EVERY: Duration = Duration::from_millis(20);

const NEARLY_FULL_PERCENT: u64 = 90;

/// Fragmentation is reported once it takes one part in this many of the member's memory.
const FRAGMENTED_SHARE: u64 = 8;

const TELL_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's name, and the fields of its [`Allowance`]s.
type Notice = (String, Vec<(String, usize, u64, u64)>);

const ALLOWANCES: Method<Notice, ()> = Method::new("memory.allowances", Codec::JSON, Codec::EMPTY);

/// The budgets' metrics and conditions.
pub(crate) struct Budgets(watch::Receiver<Vec<Allowance>>);

impl Budgets {
    /// Call before any keyspace starts.
    pub(crate) fn configure(config: &Config) {
        memory::set_limit(config.budgets.memory_limit_bytes);
        budget::transfers::set_rate(config.budgets.move_bytes_per_second);
        memory::measure();
        disk::measure(&config.data_dir, config.budgets.disk_reserve_bytes);
    }

    pub(crate) fn start(context: &Context) -> Budgets {
        let host = &context.host;
        let (publish, allowances) = watch::channel(Vec::new());
        host.serve_peers(&ALLOWANCES, |(member, fields): Notice| {
            let allowance = |(keyspace, shard, size_bytes, bytes_max)| Allowance {
                keyspace,
                shard,
                size_bytes,
                bytes_max,
            };
            memory::hear(member, fields.into_iter().map(allowance).collect());
            ready(Ok(()))
        });
        let state = (context.config.clone(), publish);
        host.spawn(serving::supervise("measuring budgets", state, |(config, publish)| {
            measure(config, publish)
        }));
        let state = (host.clone(), context.config.members.name.clone(), allowances.clone());
        host.spawn(serving::supervise("sharing budgets", state, |(host, name, allowances)| {
            tell_peers(host, name, allowances)
        }));
        Budgets(allowances)
    }
}

async fn measure(config: std::sync::Arc<Config>, publish: watch::Sender<Vec<Allowance>>) {
    loop {
        let config = config.clone();
        let measured = spawn_blocking(move || {
            disk::measure(&config.data_dir, config.budgets.disk_reserve_bytes);
            memory::measure()
        });
        let Ok(allowances) = measured.await else {
            // The last measurement stays in force until another succeeds.
            sleep(MEASURE_EVERY).await;
            continue;
        };
        // A member with plenty of room says nothing, so that an idle cluster stays silent.
        if !allowances.is_empty() || !publish.borrow().is_empty() {
            publish.send_replace(allowances);
        }
        sleep(if disk::shortage(DISK_NEAR_BYTES).is_some() { MEASURE_NEAR_EVERY } else { MEASURE_EVERY })
            .await;
    }
}

async fn tell_peers(host: Host, name: String, mut allowances: watch::Receiver<Vec<Allowance>>) {
    while allowances.changed().await.is_ok() {
        let fields = |it: &Allowance| (it.keyspace.clone(), it.shard, it.size_bytes, it.bytes_max);
        let notice = (name.clone(), allowances.borrow_and_update().iter().map(fields).collect());
        // Under PBFT a lie could make the others evict.
        if host.trusts_peers() {
            host.ask_peers(&ALLOWANCES, &notice, TELL_TIMEOUT).await;
        }
    }
}

impl Collector for Budgets {
    fn write_metrics(&self, text: &mut Text) {
        const REFUSALS: &str = "althing_budget_refusals_total";
        const PINNED: &str = "althing_memory_pinned_bytes";
        text.family(
            PINNED,
            "gauge",
            "An estimate of the replaced data that audits, checkpoints and copies still hold.",
        );
        for owner in ViewOwner::ALL {
            text.sample(PINNED, &format!("owner={}", quoted(owner.name())), owner.pinned_bytes());
        }
        text.family(REFUSALS, "counter", "Connections and requests refused because a budget was exhausted.");
        for resource in Resource::ALL {
            text.sample(
                REFUSALS,
                &format!("resource={}", quoted(resource.name())),
                resource.refusals().count,
            );
        }
        if let Some(usage) = memory::usage() {
            text.gauge(
                "althing_memory_limit_bytes",
                "The memory that the member stays within.",
                usage.limit_bytes,
            );
            text.gauge(
                "althing_memory_keyspace_bytes",
                "The size of the keyspaces in memory.",
                usage.keyspace_bytes,
            );
            text.gauge(
                "althing_memory_keyspace_limit_bytes",
                "The limit on the total size of the keyspaces in memory.",
                usage.keyspace_bytes_max,
            );
            text.gauge(
                "althing_memory_buffer_bytes",
                "Large requests and replies that are held.",
                usage.buffer_bytes,
            );
        }
        if let Some(space) = disk::space() {
            text.gauge(
                "althing_disk_free_bytes",
                "Free space on the data directory's disk.",
                space.free_bytes,
            );
            text.gauge(
                "althing_disk_reserve_bytes",
                "The space that writes leave free.",
                space.reserve_bytes,
            );
        }
    }

    fn report_health(&self, report: &mut Report) {
        let mut reported = BTreeSet::new();
        let mut add = |resource: Resource, cause: String| {
            let (name, advice) = describe(resource);
            if reported.insert(name) {
                report.add(Condition::critical(name, cause, advice));
            }
        };
        if let Some(Shortage { resource, cause }) = budget::withdrawal::cause() {
            add(resource, format!("{cause}; it is not ready, so that its clients go to the other members"));
        }
        disk::shortage(0).into_iter().for_each(|cause| add(Resource::Disk, cause));
        let resident = describe_resident().map(|text| format!("; {text}")).unwrap_or_default();
        for Shortage { resource, cause } in memory::shortages().into_values() {
            add(resource, if resource == Resource::Memory { cause + &resident } else { cause });
        }
        // ZooKeeper refuses the write that would pass an allowance, so its keyspaces stop just short of a shortage.
        let (name, advice) = describe(Resource::Memory);
        let (caches, usage) = (memory::evicting_keyspaces(), memory::usage());
        for Allowance { keyspace, size_bytes, bytes_max, .. } in self.0.borrow().iter() {
            let percent = size_bytes * 100 / bytes_max;
            let cause = match caches.contains(keyspace) {
                false => {
                    format!("keyspace {keyspace} has used {percent}% of its share of the memory{resident}")
                }
                true if usage.is_some_and(|usage| usage.is_under_pressure) => {
                    format!("keyspace {keyspace} evicts more than its limits ask, to free memory{resident}")
                }
                true => continue, // it is meant to be full
            };
            if percent >= NEARLY_FULL_PERCENT && reported.insert(name) {
                report.add(Condition::warning(name, cause, advice));
            }
        }
        let fragmented_bytes = memory::footprint().fragmented_bytes;
        if usage.is_some_and(|usage| fragmented_bytes > usage.limit_bytes / FRAGMENTED_SHARE) {
            let cause = format!("the member's memory is fragmented{resident}");
            let advice =
                "wait: the member moves values together, except while a checkpoint or a backup reads them";
            report.add(Condition::warning("memory_fragmented", cause, advice));
        }
        // These leave no state to look at.
        for resource in [Resource::Descriptors, Resource::Memory] {
            let (name, advice) = describe(resource);
            if let Some(cause) = resource.refusals().recent.filter(|_| !reported.contains(name)) {
                report.add(Condition::warning(
                    name,
                    format!("clients were refused in the last minute: {cause}"),
                    advice,
                ));
            }
        }
    }
}

/// What the member's resident memory consists of, if that is known.
fn describe_resident() -> Option<String> {
    let Footprint { resident_bytes, keyspace_bytes, fragmented_bytes } = memory::footprint();
    let limit_bytes = memory::usage().filter(|_| resident_bytes > 0)?.limit_bytes;
    let [resident, limit, keyspaces, fragmented] =
        [resident_bytes, limit_bytes, keyspace_bytes, fragmented_bytes].map(|bytes| bytes >> 20);
    Some(format!(
        "{resident} of {limit} MiB are resident here: {keyspaces} for keyspaces, {fragmented} lost to fragmentation"
    ))
}

/// The name of a resource's condition, and what to do about it.
fn describe(resource: Resource) -> (&'static str, &'static str) {
    match resource {
        Resource::Descriptors => (
            "descriptors_short",
            "fix the client that holds the connections, or raise the hard limit of open files",
        ),
        Resource::Memory => (
            "memory_short",
            "delete data, read it in smaller parts, or give the member more memory (see --memory-limit)",
        ),
        Resource::Disk => {
            ("disk_short", "delete data or other files, or enlarge the disk; writes resume by themselves")
        }
    }
}
