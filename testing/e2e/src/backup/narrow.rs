//! An archive in SeaweedFS and a mirror, each behind a link of 10 Mbit/s that fails for a while.

use std::time::Duration;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;
use workloads::catch_up::{CatchUp, archive_lag, mirror_lag};

use crate::engines::seaweedfs::Bucket;
use crate::narrow_link::NarrowLink;

const BYTES_PER_SECOND: u64 = 1_250_000;
const LOCATION: &str = "s3://files/althing";
const ALLOW_LOOPBACK: &str = "--allow-outbound=127.0.0.1";
/// The archive's default interval.
const ARCHIVE_LAG_MAX: Duration = Duration::from_secs(10);
const MIRROR_LAG_MAX: Duration = Duration::from_secs(3);
/// All members hold the same data, so this bounds what the one that moves the backlog needs for it.
const EXTRA_MIB_MAX: u64 = 128;

pub fn archive(althing: &Althing, outage: Duration) -> anyhow::Result<()> {
    let bucket = Bucket::start()?;
    let link = NarrowLink::new(BYTES_PER_SECOND);
    let mut launcher = vec!["env".to_owned()];
    for (name, value) in bucket.variables() {
        launcher.push(match value.strip_prefix("http://") {
            Some(store) => format!("{name}=http://{}", link.forward(store)?),
            None => format!("{name}={value}"),
        });
    }
    let mut cluster = Cluster::plan(althing, 3)?.with_flags(&[
        "--backup-to",
        LOCATION,
        "--backup-continuous",
        ALLOW_LOOPBACK,
    ]);
    cluster.nodes.iter_mut().for_each(|node| node.launcher.clone_from(&launcher));
    let cluster = cluster.started()?;
    let member = cluster.addresses("default")[0];
    let catch_up = CatchUp {
        member,
        bytes_per_second: BYTES_PER_SECOND,
        outage,
        lag_max: ARCHIVE_LAG_MAX,
        set_down: &|is_down| link.set_down(is_down),
        sent_bytes: &|| link.bytes_forth(),
        lag: &|| archive_lag(member),
    };
    println!("the archive {}", cluster.explain(catch_up.check())?);
    check_memory("the cluster", &cluster)?;
    cluster.admin().with(bucket.variables()).mentions(&format!("snapshot verify {LOCATION}"), "is sound")
}

pub fn mirror(althing: &Althing, outage: Duration) -> anyhow::Result<()> {
    let start = || Cluster::plan(althing, 3)?.with_flags(&[ALLOW_LOOPBACK]).started();
    let source = start()?;
    let mirror = start()?;
    let link = NarrowLink::new(BYTES_PER_SECOND);
    let mut urls = Vec::new();
    for member in source.addresses("default") {
        urls.push(format!("http://{}", link.forward(&member.to_string())?));
    }
    eventually(|| mirror.admin().run(&format!("mirror start --from {}", urls.join(","))))?;
    let catch_up = CatchUp {
        member: source.addresses("default")[0],
        bytes_per_second: BYTES_PER_SECOND,
        outage,
        lag_max: MIRROR_LAG_MAX,
        set_down: &|is_down| link.set_down(is_down),
        sent_bytes: &|| link.bytes_back(),
        lag: &|| mirror_lag(mirror.addresses("default")[0]),
    };
    println!("the mirror {}", mirror.explain(catch_up.check())?);
    check_memory("the source", &source)?;
    check_memory("the mirror", &mirror)?;
    mirror.admin().run("mirror status --compare").map(drop)
}

fn check_memory(name: &str, cluster: &Cluster) -> anyhow::Result<()> {
    let peaks = cluster.nodes.iter().map(|node| Ok(os::usage(node.pid())?.resident_peak_bytes >> 20));
    let mut peaks = peaks.collect::<anyhow::Result<Vec<_>>>()?;
    peaks.sort_unstable();
    println!("the members of {name} held at most {peaks:?} MiB");
    ensure!(peaks[peaks.len() - 1] - peaks[0] <= EXTRA_MIB_MAX, "a member of {name} has held too much");
    Ok(())
}
