//! `althing gateway`: a gateway in a process of its own, which follows the cluster at `--endpoints`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use gateway_proxy::{Gateway, Link, Monitor, Reporter};
use process_kit::{block_on, notify, shutdown_requested};
use report::failure::{Failure, Outcome};
use tokio::net::TcpListener;

use super::handover::{self, Predecessor, Sockets};
use super::transport::Members;

/// How long a successor waits for the cluster before it settles for the snapshot.
const STORE_WAIT: Duration = Duration::from_secs(5);
const ROUTES_CHECK_EVERY: Duration = Duration::from_millis(10);

/// Builds the configuration. It takes each socket out of the first set, which is inherited, or binds it, and puts a copy into the second.
pub type Configure<'a> = &'a dyn Fn(&mut Sockets, &mut Sockets) -> Result<gateway_proxy::Config, Failure>;

/// How a gateway's process runs.
pub struct Options<'a> {
    /// Called once the predecessor's sockets are known.
    pub configure: Configure<'a>,
    /// The addresses for clients, as the log shows them.
    pub addresses: Vec<&'a str>,
    /// The address for metrics and health checks.
    pub admin: Option<&'a str>,
    /// Where a predecessor and its successor meet.
    pub data_dir: &'a Path,
    /// Whether it takes over from a running gateway.
    pub replace: bool,
    /// Whether `--allow-outbound` is given.
    pub has_allow_list: bool,
    /// How long requests get to finish after a signal.
    pub drain_timeout: Duration,
    /// Its name in traces.
    pub trace_name: String,
}

/// Serves until it is told to stop, or is replaced.
///
/// # Errors
/// An address cannot be bound, or a file cannot be used.
pub fn run(client: &Client, options: &Options<'_>) -> Outcome {
    block_on(Box::pin(serve(client, options)))
}

async fn serve(client: &Client, options: &Options<'_>) -> Outcome {
    let restarts = handover::restart_on_signal(options.replace);
    let found = if options.replace { Predecessor::find(options.data_dir)? } else { None };
    let (predecessor, inherited) = found.unzip();
    let (mut inherited, mut own) = (inherited.unwrap_or_default(), Sockets::default());
    let config = (options.configure)(&mut inherited, &mut own)?;
    let admin = options.admin.map(|address| bind_admin(address, &mut inherited, &mut own)).transpose()?;
    drop(inherited);
    if !options.has_allow_list {
        tracing::warn!("no backend can be reached without --allow-outbound");
    }
    tokio::spawn(gateway_proxy::watch_process_memory());
    let link = Link::remote(Arc::new(Members::new(client)));
    let mut gateway =
        Gateway::prepare(config, link).map_err(|error| Failure::new(types::with_sources(&error)))?;
    if predecessor.is_some() {
        wait_for_routes(&gateway.monitor()).await?;
    }
    gateway.accept().map_err(|error| Failure::new(types::with_sources(&error)))?;
    // On connections of its own, so that a failure to send spans never disturbs the calls that requests wait for.
    let reporter = Reporter::new(Arc::new(Members::new(client)), options.trace_name.clone());
    tokio::spawn(serving::supervise("sending spans", reporter.clone(), Reporter::run));
    let admin = admin.map(|admin| tokio::spawn(gateway.monitor().serve(admin)));
    let (is_successor, monitor) = (predecessor.is_some(), gateway.monitor());
    match predecessor {
        Some(predecessor) => {
            if !predecessor.dismiss((!monitor.is_following()).then(|| monitor.routes_digest())).await {
                drop(own);
                gateway.stop(options.drain_timeout).await;
                return Err(Failure::new(
                    "the running gateway has another successor, was stopped, or has newer routes than the snapshot, so this one ends",
                ));
            }
        }
        None => drop(tokio::spawn(tell_ready(gateway.monitor()))),
    }
    let successor =
        handover::offer(options.data_dir, own, is_successor, Box::new(move || monitor.routes_digest()));
    for address in &options.addresses {
        tracing::info!(address, "the gateway is listening");
    }
    let replaced_by = tokio::select! {
        pid = successor => Ok(pid),
        why = shutdown_requested(false) => Err(why),
        never = restarts => match never {},
    };
    match replaced_by {
        Ok(pid) => {
            notify::tell(&format!("MAINPID={pid}"));
            admin.inspect(|admin| admin.abort());
            tracing::info!("replaced by process {pid}: draining until the last connection ends");
            tokio::select! {
                () = gateway.drain() => {}
                why = shutdown_requested(false) => tracing::info!("{why}: draining for {:?} more", options.drain_timeout),
            }
        }
        Err(why) => tracing::info!("{why}: draining"),
    }
    let stop = async {
        gateway.stop(options.drain_timeout).await;
        reporter.finish().await;
    };
    tokio::select! {
        () = stop => tracing::info!("stopped"),
        why = shutdown_requested(false) => tracing::warn!("{why} again: cutting the remaining connections"),
    }
    Ok(())
}

fn bind_admin(address: &str, inherited: &mut Sockets, own: &mut Sockets) -> Result<TcpListener, Failure> {
    let failure = |error| {
        Failure::new(format_args!("cannot listen on {address}: {error}")).next("--admin 127.0.0.1:9080")
    };
    let socket = inherited
        .take(address)
        .pop()
        .map_or_else(|| std::net::TcpListener::bind(address), Ok)
        .map_err(failure)?;
    own.keep(address, &socket)?;
    socket.set_nonblocking(true).and_then(|()| TcpListener::from_std(socket)).map_err(failure)
}

/// Tells systemd that the gateway is ready when it no longer answers 503 for lack of routes. A gateway that cannot reach the cluster
/// tells it all the same, since systemd would otherwise stop it.
async fn tell_ready(monitor: Monitor) {
    wait_for_routes(&monitor).await.ok();
    notify::tell("READY=1");
}

/// Meanwhile the predecessor serves.
async fn wait_for_routes(monitor: &Monitor) -> Result<(), Failure> {
    timing::wait_until(STORE_WAIT, ROUTES_CHECK_EVERY, || monitor.is_following()).await;
    if monitor.has_routes() {
        return Ok(());
    }
    Err(Failure::new(
        "neither the cluster nor a snapshot gave the routes, so the running gateway was left as it is",
    )
    .next("check --endpoints and the credentials"))
}
