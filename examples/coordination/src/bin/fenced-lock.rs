//! A fenced lock: a holder that has lost its lock cannot overwrite the next holder's work.

use althing_client::{Client, Error, Lock};
use anyhow::{Context, bail};
use serde_json::json;

const LOCK: &str = "examples/report-lock";
const REPORT: &str = "examples/report";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let client = Client::from_env()?;

    let alice = client.lock(LOCK).await?;
    write_report(&client, &alice, "Alice's draft").await?;
    println!("Alice holds the lock with fence {}, and writes", alice.fence());

    // A pause that outlasts the lock's TTL has the same effect.
    client.request("POST", "/althing/v1/locks/break", Some(&json!({"name": LOCK}))).await?;
    println!("Alice loses the lock, and does not notice");

    let bob = client.lock(LOCK).await?;
    write_report(&client, &bob, "Bob's version").await?;
    println!("Bob holds the lock with fence {}, and writes", bob.fence());

    match write_report(&client, &alice, "Alice's stale version").await {
        Err(error @ Error::LockLost { .. }) => println!("Alice writes again, and is refused: {error}"),
        Err(error) => return Err(error.into()),
        Ok(()) => bail!("a write was accepted without the lock"),
    }

    let mut tx = client.begin().await?;
    let report = tx.get(REPORT).await?.context("the report is missing")?;
    tx.commit().await?;
    println!("The report is {report}");
    Ok(bob.release().await?)
}

/// Asking "do I still hold the lock?" first would leave a gap before the write. A guard is checked in the commit.
async fn write_report(client: &Client, lock: &Lock, text: &str) -> Result<(), Error> {
    let mut tx = client.begin().await?;
    tx.guard(lock).await?;
    tx.put(REPORT, text);
    tx.commit().await?;
    Ok(())
}
