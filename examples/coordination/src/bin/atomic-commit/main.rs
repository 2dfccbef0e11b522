//! Two-phase and three-phase commit: books a flight and a hotel, both or neither, even if the coordinator dies.

mod participant;
mod pause;

use std::time::Duration;

use althing_client::{Client, Error};
use anyhow::{bail, ensure};
use axum::Router;
use clap::Parser;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::participant::{Participant, State};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs one transaction over two HTTP services. ALTHING_ENDPOINTS names the cluster, which coordinates.
#[derive(Parser)]
struct Flags {
    /// The commit protocol
    #[arg(value_parser = ["2pc", "3pc"])]
    protocol: String,
    /// Hold up the hotel until you have killed the coordinator; by default, after its vote
    #[arg(long, value_name = "WHEN", num_args = 0..=1, default_missing_value = "after-vote")]
    pause: Option<pause::Moment>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let flags = Flags::parse();
    let client = Client::from_env()?;
    let id = format!("trip-{:08x}", fastrand::u32(..));

    let flight = Participant::new("flight");
    let hotel = Participant::new("hotel");
    let hotel_router = match flags.pause {
        Some(moment) => pause::insert(hotel.router(), moment, client.clone()),
        None => hotel.router(),
    };
    let flight_resource = format!("{id}-flight");
    let hotel_resource = format!("{id}-hotel");
    serve(&client, &flight_resource, flight.router()).await?;
    serve(&client, &hotel_resource, hotel_router).await?;

    println!("{id} begins");
    let transaction = json!({"id": id, "protocol": flags.protocol, "operations": [
        {"resource": flight_resource, "payload": {"seat": "12A"}},
        {"resource": hotel_resource, "payload": {"nights": 2}},
    ]});
    let outcome = run(&client, &id, &transaction).await?;
    for participant in [flight, hotel] {
        let states = participant.states().await;
        ensure!(states == [outcome], "{id} is {outcome:?}, but a participant has {states:?}");
    }
    println!("{id} is {outcome:?} at both participants");

    for resource in [flight_resource, hotel_resource] {
        client.request("DELETE", &format!("/althing/v1/resources/{resource}"), None).await?;
    }
    Ok(())
}

/// Starts a participant on a free port, and tells the cluster where to call it.
async fn serve(client: &Client, resource: &str, participant: Router) -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let resource = json!({"name": resource, "url": format!("http://{}", listener.local_addr()?)});
    tokio::spawn(axum::serve(listener, participant).into_future());
    client.request("POST", "/althing/v1/resources", Some(&resource)).await?;
    Ok(())
}

/// Submits the transaction, and returns its outcome once every participant has acknowledged that.
async fn run(client: &Client, id: &str, transaction: &Value) -> anyhow::Result<State> {
    match client.request("POST", "/althing/v1/transactions", Some(transaction)).await {
        // 409 means aborted.
        Ok(_) | Err(Error::Refused { status: 409, .. }) => {}
        // A lost answer is not an abort. Only the transaction's record tells the outcome.
        Err(Error::Unavailable { .. }) => {
            println!("The client got no outcome, and asks for it by the id");
        }
        Err(error) => return Err(error.into()),
    }
    loop {
        let record = client.request("GET", &format!("/althing/v1/transactions/{id}"), None).await?;
        if record["finished"] == true {
            return match record["state"].as_str() {
                Some("committed") => Ok(State::Committed),
                Some("aborted") => Ok(State::Aborted),
                _ => bail!("{id} has finished without an outcome: {record}"),
            };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
