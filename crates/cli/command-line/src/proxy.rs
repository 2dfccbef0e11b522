//! `althing proxy`: a process between clients and a cluster.

use std::time::Duration;

use bft_proxy::Replicas;
use process_kit::logging;
use process_kit::{server_runtime, shutdown_requested};
use tokio::net::TcpListener;

use crate::client::ClientArgs;
use crate::failure::{Failure, Outcome};

/// `althing proxy`.
#[derive(Debug, clap::Args)]
pub struct ProxyArgs {
    /// Accept a response only if f + 1 members of a pbft cluster agree on it; --endpoints must list all members
    #[arg(long, required = true)]
    bft: bool,
    /// Address to listen on for clients
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:2479")]
    listen: String,
}

/// How long clients have to take their last answers.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Serves until it is told to stop.
///
/// # Errors
/// Too few endpoints, or an address that cannot be listened on.
pub fn run(client: &ClientArgs, args: &ProxyArgs) -> Outcome {
    logging::init("info", "console")?;
    let endpoints = client.plaintext_endpoints("proxy")?;
    server_runtime(|| {})?.block_on(stand(&endpoints, args))
}

async fn stand(endpoints: &[String], args: &ProxyArgs) -> Outcome {
    let replicas = Replicas::new(endpoints).map_err(Failure::new)?;
    let listener = TcpListener::bind(&args.listen).await.map_err(|error| {
        Failure::new(format_args!("cannot listen for clients on {}: {error}", args.listen))
            .next("althing proxy --bft --listen 127.0.0.1:2479")
    })?;
    tracing::info!(address = args.listen, members = endpoints.len(), "ready to serve client requests");
    let drained = async {
        let why = shutdown_requested(false).await;
        tracing::info!("{why}: stopping");
        tokio::time::sleep(DRAIN_TIMEOUT).await; // streams have no end of their own
    };
    let stopped = async {
        shutdown_requested(false).await;
    };
    tokio::select! {
        served = bft_proxy::serve(replicas, listener, Box::pin(stopped)) => served.map_err(Failure::new)?,
        () = drained => {}
    }
    Ok(())
}
