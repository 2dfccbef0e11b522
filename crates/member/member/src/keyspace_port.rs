//! Serves a keyspace's port in the protocol of its model.
//!
//! The port is open before the keyspace exists, and speaks etcd's API meanwhile, so that clients are told what is missing.

use std::fmt::Display;
use std::time::{Duration, Instant};

use config::ports::BoundPort;
use keyspaces::{DEFAULT, KeyspaceError};
use report::failure::Failure;
use serving::lifecycle::DRAIN_TIMEOUT;
use serving::routes::Pending;
use serving::{Handler, Peer, Stream, Tasks};

use crate::Context;
use crate::health::AwaitedKeyspace;

/// Between two attempts to create a keyspace that a built-in service needs.
const CREATE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// After the cluster has refused a keyspace for this long, as a mirror does, the member is ready without it.
const AWAITED_MAX: Duration = Duration::from_secs(5);

/// How long clients may wait in the accept queue while the member has never heard of the port's keyspace, and so of its protocol.
const UNKNOWN_MODEL_WAIT: Duration = Duration::from_secs(1);

/// Closes every connection at once.
#[derive(Clone)]
struct Closer;

/// Serves `port` until the member stops. A keyspace may be deleted and created again with another model.
pub async fn serve(context: Context, port: BoundPort) {
    let mut current: Option<(String, Tasks)> = None;
    let mut has_tried = false;
    let mut changes = context.keyspaces.changes();
    if !context.keyspaces.default_store().trusts_peers() && port.name != DEFAULT {
        note_unserved(&context, &port.name, &KeyspaceError::Byzantine);
    }
    loop {
        let model = tokio::select! {
            catalog = changes.next() => catalog.keyspace(&port.name).map_or(port.default_model(), |keyspace| &keyspace.model).to_owned(),
            // So that the port can say at once that it is loading. The current catalog may correct it.
            Some(model) = async { stored_model(&context, &port) }, if !has_tried => model,
            // A leaderless replica runs even while this member has no quorum, and so no current catalog.
            model = context.keyspaces.wait_for_supervised(&port.name), if !has_tried => model.to_owned(),
            () = turn_clients_away(&context, &port), if !has_tried => break,
            () = context.host.shutdown().requested() => break,
        };
        has_tried = true;
        if let Some((_, tasks)) = current.take_if(|(served, _)| *served != model) {
            tasks.stop(DRAIN_TIMEOUT).await;
        }
        if current.is_none() {
            let started = start(&context, &model, &port);
            match &started {
                Err(failure) => note_unserved(&context, &port.name, &failure.what()),
                Ok(_) if context.keyspaces.default_store().trusts_peers() => {
                    context.health.set_unserved(&port.name, None)
                }
                Ok(_) => {}
            }
            current = started.ok().map(|tasks| (model, tasks));
        }
    }
    // Otherwise the sockets would go on queueing clients that nobody accepts.
    drop(port);
    if let Some((_, tasks)) = current {
        tasks.stop(DRAIN_TIMEOUT).await;
    }
}

/// The port's model as this member knew it when it stopped.
fn stored_model(context: &Context, port: &BoundPort) -> Option<String> {
    let (_, catalog) = context.keyspaces.stored_catalog().ok()?;
    let model = catalog.keyspace(&port.name).map_or(port.default_model(), |keyspace| &keyspace.model);
    // The other models cannot refuse a client in their protocol before their replica runs.
    matches!(model, "redis" | "zookeeper").then(|| model.to_owned())
}

/// A member that starts without a quorum has no catalog. Its clients should try another member, and many never time out by themselves.
/// Returns when the member stops.
async fn turn_clients_away(context: &Context, port: &BoundPort) {
    tokio::time::sleep(UNKNOWN_MODEL_WAIT).await;
    let mut tasks = Tasks::default();
    match port.listeners() {
        Ok(listeners) => {
            listeners.into_iter().for_each(|it| tasks.spawn(context.acceptor.clone().run(it, Closer)))
        }
        Err(failure) => note_unserved(context, &port.name, &failure.what()),
    }
    context.host.shutdown().requested().await;
}

impl Handler for Closer {
    fn serve(self, _: Box<dyn Stream>, _: Peer) -> Pending<'static, ()> {
        sim_hooks::reached!("a member without a catalog turns a client away");
        Box::pin(std::future::ready(()))
    }
}

pub(crate) fn start(context: &Context, model: &str, port: &BoundPort) -> Result<Tasks, Failure> {
    let unknown = || Failure::new(format_args!("no front-end serves the model {model} of {}", port.name));
    let mut tasks = Tasks::within(context.host.shutdown().lifecycle());
    (context.frontend(model).ok_or_else(unknown)?.serve_port)(
        context,
        &port.name,
        port.listeners()?,
        &mut tasks,
    );
    Ok(tasks)
}

fn note_unserved(context: &Context, keyspace: &str, why: &dyn Display) {
    let cause = format!("--listen needs the keyspace {keyspace:?}, which cannot be served: {why}");
    tracing::error!("{cause}");
    context.health.set_unserved(keyspace, Some(cause));
}

/// Creates a keyspace unless it exists, and tries until that succeeds or never can.
pub async fn create_needed(context: Context, name: &str, model: &str, awaited: AwaitedKeyspace) {
    context.keyspaces.default_store().wait_ready().await;
    let (started, mut awaited, mut logged) = (Instant::now(), Some(awaited), None);
    while let Err(error) = context.keyspaces.ensure(name, model).await {
        match error {
            KeyspaceError::Byzantine => return note_unserved(&context, name, &error),
            _ if logged.as_ref() == Some(&error) => {}
            // It can be created once an operator has deleted the other.
            KeyspaceError::OtherModel { .. } => note_unserved(&context, name, &error),
            _ => tracing::warn!("--listen is waiting for the keyspace {name:?}: {error}"),
        }
        if started.elapsed() > AWAITED_MAX && !waits_for_member(&context, name, &error) {
            drop(awaited.take());
        }
        logged = Some(error);
        tokio::time::sleep(CREATE_AGAIN_AFTER).await;
    }
    context.health.set_unserved(name, None);
    context.health.note_needed(name);
}

/// Whether the keyspace lacks only a member's part in its creation. Its port has never served then, so "ready" would be untrue.
fn waits_for_member(context: &Context, name: &str, error: &KeyspaceError) -> bool {
    match context.keyspaces.catalog().keyspace(name) {
        Some(keyspace) => !keyspace.is_ready(),
        None => matches!(error, KeyspaceError::Unreachable(_)) && !context.keyspaces.is_read_only(),
    }
}
