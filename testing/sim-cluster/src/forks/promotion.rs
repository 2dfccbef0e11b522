//! A mirror is promoted by force. The old source comes back, must acknowledge no write, and becomes the mirror.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use operator::Machines;
use sim_kernel::random::millis_between;
use types::Rng;
use workloads::forks::address;

use super::clients::{now_ms, put};
use super::{key_flag, sites};
use crate::mirror;
use crate::site::Site;

const PAUSE: Duration = Duration::from_millis(50);

/// Returns when the first copy is complete. Each of the `flags` follows a space.
pub fn follow(mirror: &Site, source: &Site, flags: &str) -> anyhow::Result<()> {
    mirror::follow(&mirror.admin(), &format!("mirror start --from {}{flags}", mirror::urls(source)))
}

/// A mirror with writes that its source lacks takes a new copy only once it has saved them.
pub fn save_and_follow(mirror: &Site, source: &Site) -> anyhow::Result<()> {
    let admin = mirror.admin();
    let start = format!("mirror start --from {}", mirror::urls(source));
    admin.is_refused(&start, "--save")?;
    eventually(|| admin.run(&format!("{start} --save only-there-{}{}", now_ms(), key_flag(mirror))))?;
    mirror::compare(&admin)
}

/// Returns a time up to which the mirror has applied all writes.
pub fn fall_behind(mirror: &Site, source: &Site, rng: &mut Rng) -> anyhow::Result<u64> {
    let reached_ms = now_ms();
    let key = format!("reached-{reached_ms}");
    eventually(|| put(address(&source.cluster), "default", &key))?;
    eventually(|| mirror.admin().prints(&format!("get {key}"), "yes"))?;
    // A delay leaves received cuts for the promotion to apply.
    if rng.below(2) == 0 {
        follow(mirror, source, " --delay 1h")?;
    }
    sleep(millis_between(rng, 1_000, 2_500));
    Ok(reached_ms)
}

/// One member loses power meanwhile. Returns the time up to which the mirror claims to have all writes.
pub fn promote(mirror: &mut Site, rng: &mut Rng) -> anyhow::Result<u64> {
    let admin = mirror.admin();
    admin.is_refused("mirror promote", "--force")?;
    let promoting = std::thread::spawn(move || {
        eventually(|| {
            let status = admin
                .json("mirror promote --force --json")
                .or_else(|_| admin.json("mirror status --json"))?;
            ensure!(
                status["role"] == "primary" && status["is_predecessor_unfenced"] == true,
                "it is not promoted: {status}"
            );
            status["complete_ms"].as_u64().context("it names no time")
        })
    });
    let (victim, at) = (rng.below(mirror.setup.members as u64) as usize, millis_between(rng, 0, 2_500));
    mirror.try_after(at, move |site| site.lose_power(victim, Duration::from_secs(2)));
    while !promoting.is_finished() || mirror.has_timers() || !mirror.unfinished().is_empty() {
        mirror.step()?;
    }
    promoting.join().ok().context("the operator panicked")?
}

pub fn rebuild(old: &mut Site, primary: &Site, keyspaces: &[&str]) -> anyhow::Result<()> {
    restart_under_load(old, primary)?;
    for member in old.cluster.addresses("default").into_iter().take(old.setup.members) {
        ensure!(
            keyspaces.iter().all(|keyspace| put(member, keyspace, "both").is_err()),
            "the old source takes writes"
        );
    }
    sites::await_members(old)?;
    save_and_follow(old, primary)?;
    old.check_exits()
}

/// Clients write to each member from its start until the new primary has fenced it.
fn restart_under_load(old: &mut Site, primary: &Site) -> anyhow::Result<()> {
    let is_over = AtomicBool::new(false);
    let count_writes = |member: SocketAddr| {
        let mut acknowledged = 0;
        while !is_over.load(Ordering::Relaxed) {
            acknowledged += usize::from(put(member, "default", "both").is_ok());
            sleep(PAUSE);
        }
        acknowledged
    };
    std::thread::scope(|scope| {
        let members = old.cluster.addresses("default").into_iter().take(old.setup.members);
        let clients: Vec<_> = members.map(|member| scope.spawn(move || count_writes(member))).collect();
        let fenced = (0..old.setup.members)
            .try_for_each(|node| old.revive(node))
            .and_then(|()| eventually(|| primary.admin().mentions("mirror status", "takes no writes")));
        is_over.store(true, Ordering::Relaxed);
        fenced.context("the old source is not stopped")?;
        for client in clients {
            let acknowledged = client.join().ok().context("a client panicked")?;
            ensure!(
                acknowledged == 0,
                "the old source has acknowledged {acknowledged} writes after its restart"
            );
        }
        Ok(())
    })
}
