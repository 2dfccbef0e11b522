//! Transactions that each write a key, and publish its name to a topic, a Redis stream and a Redis list. Every fourth aborts.
//!
//! Beside them run pairs that show the order of commits: the second reads the key of the first, and ends sooner, because the first has a
//! branch in a slow service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::items;
use cluster::wait::eventually;
use serde_json::{Value, json};
use types::sync::lock;

use crate::{Target, Workload, kv, net, server};

/// Several, so that a fault often finds a transaction between its decision and its end.
const CLIENTS: usize = 3;
const PAUSE: Duration = Duration::from_millis(100);
/// The resource of the slow service, and how long its commits take.
const SLOW: &str = "outbox-slow";
const SLOW_COMMIT: Duration = Duration::from_millis(800);
const TOPIC: &str = "transfers";

/// The second transaction of a pair has the name of the first, and this.
const SECOND: &str = "-read";

/// The workload, with the Redis keyspace of this name and port. The members must be allowed to call this process.
pub struct Outbox(pub &'static str);

/// The same without the check of the order, which a cluster keeps only from version 4.
pub struct Unordered(pub Outbox);

/// A subscriber of the topic `transfers`, and a reader of the Redis keys `stream` and `list`.
pub struct Receivers {
    calls: Arc<Mutex<Calls>>,
}

/// What the subscriber has got.
#[derive(Clone, Debug, Default)]
struct Calls {
    /// For each message, the ids under which it came.
    ids: BTreeMap<String, BTreeSet<String>>,
    /// The messages, in the order in which each first came.
    order: Vec<String>,
    /// For each transaction that the slow service has committed, whether its message had come before that.
    came_early: BTreeMap<String, bool>,
}

/// The messages that have arrived.
#[derive(Clone, Debug, Default)]
pub struct Delivered {
    topic: Calls,
    stream: Vec<String>,
    list: Vec<String>,
}

/// What the client was told, what committed, and what was delivered.
pub struct History {
    /// By name: whether it committed.
    told: BTreeMap<String, bool>,
    keys: BTreeSet<String>,
    delivered: Delivered,
}

impl Receivers {
    /// Subscribes.
    ///
    /// # Errors
    /// The member does not answer.
    pub fn start(member: SocketAddr) -> anyhow::Result<Receivers> {
        let receivers = Receivers { calls: Arc::default() };
        let calls = receivers.calls.clone();
        let subscriber = server::serve_with_bodies(member, move |path, body| {
            let id = path.split(['?', '&']).find_map(|pair| pair.strip_prefix("gid=")).unwrap_or_default();
            let calls = &mut *lock(&calls);
            calls.order.extend((!calls.ids.contains_key(body)).then(|| body.to_owned()));
            calls.ids.entry(body.to_owned()).or_default().insert(id.to_owned());
            200
        })?;
        eventually(|| {
            let response = net::request(
                member,
                &format!("GET /api/dtmsvr/subscribe?topic={TOPIC}&url=http://{subscriber}/"),
                "",
            )?;
            ensure!(response.status == 200 || response.body.contains("already"), "{}", response.body);
            Ok(())
        })?;
        Ok(receivers)
    }

    /// Waits until all messages of `committed` have arrived, and returns what has. If some never do, the check says which.
    ///
    /// # Errors
    /// Redis does not answer.
    pub fn await_all(&self, redis: SocketAddr, committed: &BTreeSet<String>) -> anyhow::Result<Delivered> {
        let complete = eventually(|| {
            let delivered = self.read(redis)?;
            ensure!(
                delivered
                    .places()
                    .iter()
                    .all(|(_, messages)| committed.iter().all(|name| messages.contains(&name)))
            );
            Ok(delivered)
        });
        complete.or_else(|_| self.read(redis))
    }

    fn read(&self, redis: SocketAddr) -> anyhow::Result<Delivered> {
        let mut redis = net::redis(redis)?;
        let (entries, list) = (redis.call("xrange stream - +")?, redis.call("lrange list 0 -1")?);
        // An entry is its id, then `id ID message MESSAGE`.
        let stream = entries.split_whitespace().skip(4).step_by(5).map(str::to_owned).collect();
        Ok(Delivered {
            topic: lock(&self.calls).clone(),
            stream,
            list: list.split_whitespace().map(str::to_owned).collect(),
        })
    }
}

impl Delivered {
    /// Messages must match commits one for one.
    ///
    /// # Errors
    /// One is lost, came without a commit, came twice to Redis, or changed its id.
    pub fn check(&self, committed: &BTreeSet<String>) -> anyhow::Result<()> {
        for (place, messages) in self.places() {
            let (distinct, committed) =
                (BTreeSet::from_iter(messages.iter().copied()), BTreeSet::from_iter(committed));
            ensure!(
                committed.is_subset(&distinct),
                "committed, and lost on the way to the {place}: {:?}",
                &committed - &distinct
            );
            ensure!(
                distinct.is_subset(&committed),
                "not committed, but delivered to the {place}: {:?}",
                &distinct - &committed
            );
            ensure!(
                messages.len() == distinct.len(),
                "the {place} got {} messages twice",
                messages.len() - distinct.len()
            );
        }
        if let Some((name, _)) = self.topic.came_early.iter().find(|(_, came_early)| **came_early) {
            bail!("the message {name} came before a participant had applied its transaction");
        }
        let ids: BTreeSet<_> = self.topic.ids.values().flatten().collect();
        ensure!(
            self.topic.ids.values().all(|ids| ids.len() == 1) && ids.len() == self.topic.ids.len(),
            "ids are not stable and unique: {ids:?}"
        );
        Ok(())
    }

    /// A transaction that has read another's write must come after it. Returns how many such pairs there are.
    fn check_order(&self) -> anyhow::Result<usize> {
        let mut pairs = 0;
        for (place, messages) in self.places() {
            pairs = 0;
            for (index, second) in messages.iter().enumerate() {
                let Some(first) = second.strip_suffix(SECOND) else { continue };
                ensure!(
                    messages[..index].iter().any(|earlier| *earlier == first),
                    "out of order: the {place} got {second} before {first}, whose write it had read"
                );
                pairs += 1;
            }
        }
        Ok(pairs)
    }

    fn places(&self) -> [(&str, Vec<&String>); 3] {
        [
            ("topic", self.topic.order.iter().collect()),
            ("stream", self.stream.iter().collect()),
            ("list", self.list.iter().collect()),
        ]
    }
}

impl Workload for Outbox {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let member = cluster.addresses("default")[0];
        let (receivers, told, sent) =
            (Receivers::start(member)?, Mutex::new(BTreeMap::new()), AtomicU64::new(1));
        let operate = |member: &mut SocketAddr| {
            let number = sent.fetch_add(1, Ordering::Relaxed);
            let (name, should_commit) = (format!("outbox-{number}"), !number.is_multiple_of(4));
            let answer = self.transact(*member, &name, should_commit)?;
            let has_committed = answer.status == 200;
            lock(&told).insert(name, has_committed);
            ensure!(has_committed || !should_commit, "aborted: {}", answer.body);
            Ok(())
        };
        add_slow_service(member, receivers.calls.clone())?;
        let operate_in_pair = |member: &mut SocketAddr| {
            self.transact_in_pair(*member, &format!("outbox-{}", sent.fetch_add(1, Ordering::Relaxed)))
        };
        std::thread::scope(|scope| {
            scope.spawn(|| cluster.client("default", PAUSE, Ok, operate_in_pair));
            for _ in 0..CLIENTS {
                scope.spawn(|| cluster.client("default", PAUSE, Ok, operate));
            }
        });
        let told = told.into_inner()?;
        let keys = eventually(|| settled_keys(member))?;
        Ok(History { told, delivered: receivers.await_all(cluster.addresses(self.0)[0], &keys)?, keys })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let summary = Unordered::check(history)?;
        Ok(format!("{summary}; {} pairs kept their order", history.delivered.check_order()?))
    }
}

impl Workload for Unordered {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        self.0.run(cluster)
    }

    fn check(History { told, keys, delivered }: &History) -> anyhow::Result<String> {
        ensure!(!keys.is_empty(), "no transaction committed");
        for (name, has_committed) in told {
            ensure!(keys.contains(name) == *has_committed, "{name} did not end as its client was told");
        }
        delivered.check(keys)?;
        Ok(format!("{} committed, and exactly their messages were delivered", keys.len()))
    }
}

impl Outbox {
    fn operations(&self, name: &str) -> Value {
        json!([
            { "put": format!("outbox/{name}"), "value": "" },
            { "publish": TOPIC, "message": name },
            { "publish": "stream", "to": "stream", "keyspace": self.0, "message": name },
            { "publish": "list", "to": "list", "keyspace": self.0, "message": name },
        ])
    }

    fn transact_in_pair(&self, member: SocketAddr, first: &str) -> anyhow::Result<()> {
        let run = |name: &str, more: Value| {
            let operations: Vec<_> = items(&self.operations(name)).cloned().chain([more]).collect();
            let body = json!({ "id": name, "operations": operations }).to_string();
            let response = net::request(member, "POST /althing/v1/transactions", &body)?;
            // The two are concurrent, so the second one's check may rightly fail.
            let came_too_soon = response.status == 409 && response.body.contains("the check of");
            ensure!(response.status == 200 || came_too_soon, "{} {}", response.status, response.body);
            Ok(())
        };
        std::thread::scope(|scope| {
            let slow = scope.spawn(|| run(first, json!({ "resource": SLOW, "payload": {} })));
            std::thread::sleep(SLOW_COMMIT / 3);
            let second =
                run(&format!("{first}{SECOND}"), json!({ "check": format!("outbox/{first}"), "value": "" }));
            slow.join().expect("the client does not panic").and(second)
        })
    }

    /// Fails unless the answer tells the outcome.
    fn transact(
        &self,
        member: SocketAddr,
        name: &str,
        should_commit: bool,
    ) -> anyhow::Result<cluster::http::Response> {
        let (path, operations) = ("/althing/v1/transactions", self.operations(name));
        let response = if should_commit {
            net::request(
                member,
                &format!("POST {path}"),
                &json!({ "id": name, "operations": operations }).to_string(),
            )?
        } else {
            // A write of a key that it has read makes it abort at its vote, after its messages are in a durable record.
            let begun = net::json(member, &format!("POST {path}/begin"), &json!({ "timeout_ms": 5000 }))?;
            let step = |step| format!("POST {path}/{}/{step}", begun["id"].as_str().unwrap_or_default());
            let read = format!("read-by-{name}");
            let operations: Vec<_> = items(&operations).cloned().chain([json!({ "get": read })]).collect();
            net::json(member, &step("operations"), &json!({ "operations": operations }))?;
            net::json(member, "POST /v3/kv/put", &json!({ "key": kv::encode(&read) }))?;
            net::request(member, &step("commit"), "{}")?
        };
        match response.status {
            200 | 409 => Ok(response),
            status => bail!("the outcome is unknown: {status} {}", response.body),
        }
    }
}

fn add_slow_service(member: SocketAddr, calls: Arc<Mutex<Calls>>) -> anyhow::Result<()> {
    let service = server::serve_with_bodies(member, move |path, body| {
        if path.ends_with("/commit") {
            std::thread::sleep(SLOW_COMMIT);
            let Ok(step) = serde_json::from_str::<Value>(body) else { return 400 };
            let Some(name) = step["transaction"].as_str() else { return 400 };
            let calls = &mut *lock(&calls);
            calls.came_early.entry(name.to_owned()).or_insert(calls.ids.contains_key(name));
        }
        200
    })?;
    let resource = json!({ "name": SLOW, "url": format!("http://{service}"), "replace": true });
    eventually(|| net::json(member, "POST /althing/v1/resources", &resource)).map(drop)
}

/// Fails while one of these transactions may still commit.
fn settled_keys(member: SocketAddr) -> anyhow::Result<BTreeSet<String>> {
    let open = net::json(member, "GET /althing/v1/transactions?open=true", &Value::Null)?;
    for transaction in items(&open["transactions"]) {
        let id = transaction["id"].as_str().context("no id")?;
        ensure!(!id.starts_with("outbox-"), "{id} is open");
    }
    Ok(kv::list(member, "outbox")?.into_keys().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_overtakes_the_one_whose_write_it_has_read_is_rejected() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let check = |topic: &str, list: &str| {
            let topic = Calls { order: words(topic), ..Calls::default() };
            Delivered { topic, stream: words("a b a-read"), list: words(list) }.check_order()
        };
        assert_eq!(check("b a a-read", "a a-read b").unwrap(), 1);
        assert!(
            check("a-read a", "a a-read").unwrap_err().to_string().contains("the topic got a-read before a")
        );
        assert!(check("a a-read", "a-read a").unwrap_err().to_string().contains("the list got"));
    }

    #[test]
    fn a_lost_an_uncommitted_a_repeated_and_a_renamed_message_are_rejected() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let check = |stream: &str, ids_of_b: &str| {
            let topic = [("a", "1"), ("b", ids_of_b)]
                .map(|(name, ids)| (name.to_owned(), BTreeSet::from_iter(words(ids))));
            Delivered {
                topic: Calls { ids: topic.into(), order: words("a b"), ..Calls::default() },
                stream: words(stream),
                list: words("b a"),
            }
            .check(&BTreeSet::from_iter(words("a b")))
        };
        assert!(check("a b", "2").is_ok());
        for (stream, ids_of_b, complaint) in [
            ("a", "2", "lost"),
            ("a b c", "2", "not committed"),
            ("a b a", "2", "twice"),
            ("a b", "2 3", "ids"),
        ] {
            assert!(check(stream, ids_of_b).unwrap_err().to_string().contains(complaint), "{complaint}");
        }
    }
}
