//! Through any gateways, a request with an `Idempotency-Key` reaches the backend once for each caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::ensure;
use cluster::http;
use cluster::wait::eventually;
use serde_json::json;
use types::sync::lock;

use crate::{Target, Workload, net, server};

const PAUSE: Duration = Duration::from_millis(500);

/// Who sends the requests of one order. They all use the same key.
const CALLERS: [&str; 4] = ["ann", "bob", "ann", "bob"];

/// Two callers that send each order twice.
pub struct Idempotency;

/// What became of one order.
#[derive(Default)]
pub struct Order {
    served: BTreeSet<&'static str>,
    asked: BTreeSet<&'static str>,
    executions: usize,
}

impl Workload for Idempotency {
    /// By path.
    type History = BTreeMap<String, Order>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        let (member, orders) = (cluster.addresses("default")[0], Arc::new(Mutex::new(Self::History::new())));
        let received = orders.clone();
        let backend = server::serve(member, move |path| {
            lock(&received).entry(path.to_owned()).or_default().executions += 1;
            200
        })?;
        let instance = json!({ "Name": "orders", "Address": backend.ip(), "Port": backend.port() });
        eventually(|| net::json(member, "PUT /v1/agent/service/register", &instance))?;
        let route = json!({ "host": ["orders.test"], "service": "orders", "idempotency": "required" });
        eventually(|| net::json(member, "PUT /althing/v1/routes/orders", &route))?;
        let mut sent = 0;
        cluster.client("gateway", PAUSE, Ok, |&mut gateway| {
            let (path, caller) = (format!("/{}", sent / CALLERS.len()), CALLERS[sent % CALLERS.len()]);
            sent += 1;
            let headers = format!("Host: orders.test\r\nIdempotency-Key: {path}\r\nX-Api-Key: {caller}\r\n");
            let response = http::request(net::connect(gateway)?, &format!("POST {path}"), &headers, "");
            let is_served = response.as_ref().is_ok_and(|it| it.status == 200);
            let mut orders = lock(&orders);
            let order = orders.entry(path).or_default();
            order.asked.insert(caller);
            ensure!(is_served, "the gateway answered {response:?}");
            order.served.insert(caller);
            Ok(())
        });
        Ok(std::mem::take(&mut *lock(&orders)))
    }

    fn check(history: &Self::History) -> anyhow::Result<String> {
        for (path, Order { served, asked, executions }) in history {
            ensure!(
                (served.len()..=asked.len()).contains(executions),
                "order {path} ran {executions} times for {asked:?}, of whom {served:?} got a response"
            );
        }
        Ok(format!("{} orders ran once for each caller", history.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_response_and_a_repeated_order_are_rejected() {
        let check = |executions| {
            Idempotency::check(
                &[(String::new(), Order { served: CALLERS.into(), asked: CALLERS.into(), executions })]
                    .into(),
            )
        };
        assert!(check(2).is_ok());
        assert!(check(1).is_err() && check(3).is_err());
    }
}
