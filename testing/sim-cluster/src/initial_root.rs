//! A cluster that turns authentication on by itself, with `--initial-root-hash-file`. It must never serve a client without a login.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::http;
use operator::Machines;
use rustix::process::Signal;
use serde_json::json;
use sim_kernel::random::millis_between;

use crate::processes;
use crate::scenario::ROOT;
use crate::site::Site;

const HASH_FILE: &str = "root.hash";
/// Of the password in [`ROOT`], at the lowest cost.
const HASH: &str = "$2b$04$IBvRQs7SZGDF3uiFL4iILuVfJVnoah9XXilhpAx62Eonfip3Iag3i";
const PROBE_PAUSE: Duration = Duration::from_millis(20);
/// About how long a new cluster takes to elect its first leader.
const INTERRUPTION_MS_MAX: u64 = 1_500;

/// Clients without a login, which try to write at every member until this is dropped.
pub struct AnonymousClients(Arc<AtomicBool>);

/// Starts the initial members. One of them is killed or loses power before the cluster is prepared, and starts again at once.
pub fn start(site: &mut Site) -> anyhow::Result<AnonymousClients> {
    fs::write(HASH_FILE, HASH)?;
    site.cluster.nodes.iter_mut().for_each(|node| node.flags.push(flag()));
    processes::set_login(Some(ROOT));
    let must_stop = Arc::<AtomicBool>::default();
    for member in site.cluster.addresses("default").into_iter().take(site.setup.members) {
        let must_stop = must_stop.clone();
        site.background("never open", move || probe(member, &must_stop));
    }
    (0..site.setup.members).try_for_each(|node| site.revive(node))?;
    sleep(millis_between(&mut site.rng, 0, INTERRUPTION_MS_MAX));
    let node = site.rng.below(site.setup.members as u64) as usize;
    match site.rng.below(2) {
        0 => site.lose_power(node, Duration::ZERO)?,
        _ => site.end(node, Signal::KILL)?,
    }
    site.revive(node)?;
    Ok(AnonymousClients(must_stop))
}

/// Members keep it for the whole run, so it must not undo the operator's `auth disable`.
pub fn flag() -> String {
    format!("--initial-root-hash-file={HASH_FILE}")
}

fn probe(member: SocketAddr, must_stop: &AtomicBool) -> anyhow::Result<()> {
    while !must_stop.load(Ordering::Relaxed) {
        let written = http::json(member, "POST /v3/kv/put", &json!({ "key": "b3Blbg==", "value": "" }));
        // Afterwards the operator gives anonymous clients rights.
        ensure!(
            written.is_err() || must_stop.load(Ordering::Relaxed),
            "{member} accepted a write without a login"
        );
        sleep(PROBE_PAUSE);
    }
    Ok(())
}

impl Drop for AnonymousClients {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
