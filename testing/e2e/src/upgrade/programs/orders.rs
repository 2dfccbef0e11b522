//! What the programs do, and what must hold of it. An order is one transaction under a lock: a row in each database, a key and a message.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::driver::Driver;

/// The name of the tables and the topic, and the prefix of the keys.
pub const ORDERS: &str = "orders";
/// Of each lock and transaction. It outlasts a restart, so an expiry is a fault.
const LIFETIME_SECONDS: u64 = 240;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// One attempt.
    Plain,
    /// It has an id of its own, and the library repeats it after an abort.
    Retried,
    /// It pauses before its commit.
    Paused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    Aborted,
    Unknown,
}

/// What a program was told.
pub struct Order {
    pub name: String,
    pub kind: Kind,
    pub outcome: Outcome,
    pub fence: u64,
}

/// Starts an order under a lock.
pub fn place(driver: &mut Driver, lock: &str, name: &str, kind: Kind) -> anyhow::Result<()> {
    let insert = format!("INSERT INTO {ORDERS} VALUES ('{name}')");
    let mut work = vec![
        step("guard", "", "", &[]),
        step("sql", "maria", &insert, &[]),
        step("sql", "pg", &insert, &[]),
        step("put", &format!("{ORDERS}/{name}"), name, &[]),
        step("publish", ORDERS, name, &[]),
    ];
    if kind == Kind::Paused {
        work.push(step("pause", "", "", &[]));
    }
    let transaction = match kind {
        Kind::Retried => step("retry", name, "", &work),
        Kind::Plain | Kind::Paused => step("transaction", "", "", &work),
    };
    driver.run(&step("lock", lock, "consensus", &[transaction]))
}

/// Waits for the order's end. A quorum is up throughout, so only its transaction may fail.
pub fn finish(driver: &mut Driver, name: String, kind: Kind) -> anyhow::Result<Order> {
    let outcome = match driver.expect("end")?.as_deref() {
        Some("ok") => Outcome::Committed,
        Some("already_committed") if kind == Kind::Retried => Outcome::Committed,
        Some("aborted" | "retryable") => Outcome::Aborted,
        Some("unknown") => Outcome::Unknown,
        _ => bail!("the order {name} has failed:\n{}", driver.output()),
    };
    let fence =
        driver.expect("fence")?.with_context(|| format!("{name} had no lock:\n{}", driver.output()))?;
    Ok(Order { name, kind, outcome, fence: fence.parse()? })
}

/// Every store must have the same orders, once each: those that have committed, and perhaps those whose outcome is unknown.
pub fn check(orders: &[&Order], stores: &[(&str, Vec<String>)]) -> anyhow::Result<()> {
    let with = |outcome| orders.iter().filter(move |it| it.outcome == outcome).map(|it| &it.name);
    let is_stored = |name: &&String| stores.iter().any(|(_, names)| names.contains(name));
    let expected: BTreeSet<_> =
        with(Outcome::Committed).chain(with(Outcome::Unknown).filter(is_stored)).collect();
    for (store, names) in stores {
        let found: BTreeSet<_> = names.iter().collect();
        ensure!(found.len() == names.len(), "an order is twice in {store}: {names:?}");
        let lost = Vec::from_iter(expected.difference(&found));
        ensure!(lost.is_empty(), "missing in {store}: {lost:?}");
        let surplus = Vec::from_iter(found.difference(&expected));
        ensure!(surplus.is_empty(), "in {store} without a commit: {surplus:?}");
    }
    Ok(())
}

fn step(op: &str, name: &str, value: &str, body: &[Value]) -> Value {
    json!({ "op": op, "name": name, "value": value, "seconds": LIFETIME_SECONDS, "body": body })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_repeated_aborted_or_partial_order_is_found() {
        let orders = [("c", Outcome::Committed), ("a", Outcome::Aborted), ("u", Outcome::Unknown)]
            .map(|(name, outcome)| Order { name: name.to_owned(), kind: Kind::Plain, outcome, fence: 1 });
        let verdict = |rows: &str, keys: &str| {
            let names = |letters: &str| letters.chars().map(String::from).collect();
            let stores = [("rows", names(rows)), ("keys", names(keys))];
            check(&orders.each_ref(), &stores).map_or_else(|error| error.to_string(), |()| "ok".to_owned())
        };
        assert_eq!(verdict("c", "c"), "ok");
        assert_eq!(verdict("cu", "uc"), "ok");
        assert_eq!(verdict("c", ""), r#"missing in keys: ["c"]"#);
        assert_eq!(verdict("c", "cu"), r#"missing in rows: ["u"]"#);
        assert_eq!(verdict("ca", "ca"), r#"in rows without a commit: ["a"]"#);
        assert_eq!(verdict("cc", "c"), r#"an order is twice in rows: ["c", "c"]"#);
    }
}
