//! Holds back a participant's requests, which gives you time to kill the coordinator in the middle of a commit.

use std::sync::Arc;
use std::time::Duration;

use althing_client::{Client, Error};
use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use tokio::sync::{Notify, watch};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Moment {
    BeforeVote,
    AfterVote,
}

/// Makes `participant` wait at that moment until the cluster has another coordinator.
pub fn insert(participant: Router, moment: Moment, client: Client) -> Router {
    let held_paths = match moment {
        Moment::BeforeVote => ["/prepare", "/can-commit"],
        Moment::AfterVote => ["/commit", "/pre-commit"],
    };
    let reached = Arc::new(Notify::new());
    let (resume, resumed) = watch::channel(());
    let on_reached = Arc::clone(&reached);
    tokio::spawn(async move {
        on_reached.notified().await;
        if let Err(error) = wait_for_takeover(&client).await {
            eprintln!("The pause ends, because the coordinator cannot be found: {error}");
        }
        resume.send_replace(());
    });
    participant.layer(map_request(move |request: Request| {
        let reached = Arc::clone(&reached);
        let mut resumed = resumed.clone();
        async move {
            if held_paths.contains(&request.uri().path()) {
                reached.notify_one();
                resumed.changed().await.ok();
            }
            request
        }
    }))
}

async fn wait_for_takeover(client: &Client) -> Result<(), Error> {
    let first = coordinator(client, None).await?;
    println!("Paused. Now kill the coordinator, {first}");
    println!("{} has taken over", coordinator(client, Some(&first)).await?);
    Ok(())
}

/// Waits for a coordinator other than `former`. The leader of the keyspace `system` coordinates.
async fn coordinator(client: &Client, former: Option<&str>) -> Result<String, Error> {
    loop {
        let system = client.request("GET", "/althing/v1/keyspaces/system", None).await?;
        match system["groups"][0]["leader"]["name"].as_str() {
            Some(name) if Some(name) != former => return Ok(name.to_owned()),
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
