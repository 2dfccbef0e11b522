//! Sagas behind calls that hang. One is stopped, one has a call skipped, and some have too little time to wait.
//!
//! They queue only if the members make at most [`HELD`] calls to a destination at a time. The checks hold either way.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use serde_json::{Value, json};
use types::sync::lock;

use crate::{net, server};

/// The calls that hang.
pub const HELD: u64 = 3;
const HOLD_CHECK: Duration = Duration::from_millis(100);
/// Longer than the time-out of a hurried saga, and than a call that has begun takes to arrive.
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Service {
    is_released: bool,
    /// The paths that were called after the release.
    later_calls: BTreeSet<String>,
}

pub(super) fn check(members: &[SocketAddr]) -> anyhow::Result<()> {
    let state = Arc::new(Mutex::new(Service::default()));
    let served = state.clone();
    let service = server::serve(members[0], move |target| answer(&served, target))?;
    let gid = |name: &str| format!("{name}-{}", service.port());
    let saga = |name: &str, paths: &[&str]| {
        let steps =
            Vec::from_iter(paths.iter().map(|path| json!({ "action": format!("http://{service}/{path}") })));
        json!({ "gid": gid(name), "trans_type": "saga", "steps": steps, "request_timeout": 600, "retry_interval": 600 })
    };
    let post = |route: &str, body: &Value| net::json(members[0], &format!("POST /api/dtmsvr/{route}"), body);
    let status = |name: &str| {
        let found = net::json(members[0], &format!("GET /api/dtmsvr/query?gid={}", gid(name)), &Value::Null)?;
        anyhow::Ok(found["transaction"]["status"].as_str().map(str::to_owned))
    };
    let await_status = |name: &str, expected: &[Option<&str>]| {
        eventually(|| {
            let found = status(name)?;
            ensure!(expected.contains(&found.as_deref()), "the saga {name} has the status {found:?}");
            Ok(())
        })
    };

    let held = Vec::from_iter((0..HELD).map(|number| format!("held{number}")));
    for name in &held {
        eventually(|| post("submit", &saga(name, &["hold"])))?;
    }
    eventually(|| post("submit", &saga("stopped", &["stopped"])))?;
    eventually(|| post("submit", &saga("skipped", &["skipped", "next"])))?;
    sleep(PAUSE);

    let mut hurried = Vec::new();
    for (index, member) in members.iter().enumerate() {
        let name = format!("hurried{index}");
        let mut request = saga(&name, &["next"]);
        request["timeout_to_fail"] = 1.into();
        let response = net::request(*member, "POST /api/dtmsvr/submit", &request.to_string());
        hurried.push((name, response.is_ok_and(|response| response.status == 429)));
    }
    eventually(|| post("skipCall", &json!({ "gid": gid("skipped"), "branch_id": "01", "op": "action" })))?;
    eventually(|| {
        // A repetition is refused, so the status tells.
        let stopped = post("forceStop", &json!({ "gid": gid("stopped") }));
        ensure!(status("stopped")?.as_deref() == Some("failed"), "the saga is not stopped: {stopped:?}");
        Ok(())
    })?;
    sleep(PAUSE);
    lock(&state).is_released = true;

    for name in held.iter().map(String::as_str).chain(["skipped"]) {
        await_status(name, &[Some("succeed")])?;
    }
    for (name, is_refused) in &hurried {
        ensure!(
            !is_refused || eventually(|| status(name))?.is_none(),
            "the saga {name} was refused, and is stored"
        );
        await_status(name, &[None, Some("succeed"), Some("failed")])?;
    }
    let calls = &lock(&state).later_calls;
    for name in ["stopped", "skipped"] {
        ensure!(!calls.contains(name), "an action was called after it was {name}");
    }
    Ok(())
}

fn answer(service: &Mutex<Service>, target: &str) -> u16 {
    let path = target.trim_start_matches('/').split('?').next().unwrap_or_default();
    if lock(service).is_released {
        lock(service).later_calls.insert(path.to_owned());
    }
    while path == "hold" && !lock(service).is_released {
        sleep(HOLD_CHECK);
    }
    // Without a queue these two are called at once, and their sagas must stay open for the operator.
    if matches!(path, "stopped" | "skipped") { 425 } else { 200 }
}
