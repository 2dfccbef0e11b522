//! Transactions that overlap and read one key, and a client that writes it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::Context;
use cluster::Client;
use cluster::wait::eventually;
use serde_json::json;

use crate::{Violation, kv, net, server};

const READERS: u32 = 4;
/// How long the participant takes for each phase, and so how long a reader stays prepared.
const PHASE: Duration = Duration::from_millis(600);

/// Runs on a healthy cluster that may call this process, and returns a summary.
///
/// # Errors
/// [`Violation`] if the write fails. Any other error means that the readers could not run.
pub fn check_writer_passes_readers(admin: &Client, member: SocketAddr) -> anyhow::Result<String> {
    let participant = server::serve(member, |path| {
        sleep(if path.ends_with("prepare") { PHASE } else { PHASE / 8 });
        200
    })?;
    admin.insist(&format!("resource add slow-billing http://{participant}"), "exists")?;
    let operations =
        json!([{ "keyspace": "default", "get": "price" }, { "resource": "slow-billing", "payload": {} }]);
    let read = || net::json(member, "POST /althing/v1/transactions", &json!({ "operations": operations }));
    eventually(read)?;
    let is_over = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        for _ in 0..READERS {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    // A reader may be aborted for the writer's sake.
                    read().inspect_err(|_| sleep(PHASE / 8)).ok();
                }
            });
            sleep(PHASE / READERS);
        }
        let written = net::json(member, "POST /v3/kv/put", &json!({ "key": kv::encode("price") }));
        is_over.store(true, Ordering::Relaxed);
        written
    });
    written.with_context(|| format!("{READERS} readers keep a writer out")).context(Violation)?;
    Ok(format!("a writer passed {READERS} readers"))
}
