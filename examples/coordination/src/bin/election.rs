//! Leader election: three candidates campaign at once, and lead one after another.

use std::time::Duration;

use althing_client::{Client, Error, Lock};

const ELECTION: &str = "examples/scheduler";
/// How long the others wait for a leader that has died.
const TTL: Duration = Duration::from_secs(10);
const JOB_DURATION: Duration = Duration::from_millis(500);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let client = Client::from_env()?;
    tokio::try_join!(campaign(&client, "Alice"), campaign(&client, "Bob"), campaign(&client, "Carol"))?;
    Ok(())
}

async fn campaign(client: &Client, name: &str) -> Result<(), Error> {
    let leadership = client.campaign(ELECTION, name).ttl(TTL).await?;
    println!("{name} leads with fence {}", leadership.fence());

    // A leader can be deposed at any moment, and must then stop its work.
    let result = tokio::select! {
        result = run_job(client, &leadership, name) => Some(result),
        () = leadership.lost() => None,
    };
    match result {
        Some(Ok(())) => {
            println!("{name} has run the job, and resigns");
            leadership.release().await
        }
        None | Some(Err(Error::LockLost { .. })) => {
            println!("{name} was deposed, and stops");
            Ok(())
        }
        Some(Err(error)) => Err(error),
    }
}

/// A deposed leader may learn of it late, so its writes are guarded.
async fn run_job(client: &Client, leadership: &Lock, name: &str) -> Result<(), Error> {
    tokio::time::sleep(JOB_DURATION).await;
    let mut tx = client.begin().await?;
    tx.guard(leadership).await?;
    tx.put("examples/last-job", name);
    tx.commit().await?;
    Ok(())
}
