//! Commands about this member's connections.

use std::sync::Arc;
use std::time::Duration;

use redis_machine::args::{Options, integer};
use redis_machine::{Error, Output, Result, parse_i64};
use serving::lifecycle::DRAIN_TIMEOUT;
use tokio::sync::oneshot;
use tokio::time::timeout;
use types::sync::lock;

use super::client_filters;
use crate::client::{Client, Mail};
use crate::endpoints::Endpoint;
use crate::hub::{Hub, Pause};
use crate::sentinel;
use crate::session::Session;

/// A longer pause is cut to this.
const PAUSE_MS_MAX: u64 = 365 * 24 * 3_600_000;

pub(super) fn run(session: &Session, subcommand: &str, args: &[&[u8]], out: &mut Output) -> Result {
    let (hub, args) = (&session.hub, &args[2..]);
    match subcommand {
        "info" => out.verbatim(&describe(hub, &LocalAddresses::of(hub), &session.client)),
        "list" => {
            let addresses = LocalAddresses::of(hub);
            let mut clients = listed(session, args)?;
            // That port may be open to clients who must not see the keyspace's.
            clients.retain(|client| session.sentinel.is_none() || client.profile().is_at_sentinel_port);
            out.verbatim(&clients.iter().map(|client| describe(hub, &addresses, client)).collect::<String>());
        }
        "kill" => kill(session, args, out)?,
        "pause" => {
            hub.extend_pause(parse_pause(args)?);
            out.ok();
        }
        _ => {
            hub.end_pause();
            out.ok();
        }
    }
    Ok(())
}

/// This member's advertised addresses.
pub(super) struct LocalAddresses {
    data: String,
    sentinel: String,
}

impl LocalAddresses {
    pub(super) fn of(hub: &Hub) -> LocalAddresses {
        let text =
            |own: Option<Endpoint>| own.map_or(":0".to_owned(), |own| format!("{}:{}", own.host, own.port));
        LocalAddresses { data: text(hub.own_endpoint()), sentinel: text(sentinel::port::own_endpoint(hub)) }
    }

    /// The address that `client` is connected to.
    pub(super) fn used_by(&self, client: &Client) -> &str {
        if client.profile().is_at_sentinel_port { &self.sentinel } else { &self.data }
    }
}

/// A line of `CLIENT LIST`. Clients parse every field, so those about Redis' internals are there, as 0.
fn describe(hub: &Hub, addresses: &LocalAddresses, client: &Client) -> String {
    let local_address = addresses.used_by(client);
    let redirect =
        lock(&hub.tracker).clients.get(&client.id).map(|options| options.redirect.unwrap_or(0) as i64);
    let profile = client.profile().clone();
    let flags = [
        ('O', profile.is_monitor),
        ('S', profile.is_follower),
        ('P', profile.is_subscriber()),
        ('x', profile.queued.is_some()),
        ('b', profile.is_blocked || profile.is_paused),
        ('t', redirect.is_some()),
    ];
    let flags: String = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).collect();
    let ([channels, patterns, shard_channels], [library, version]) =
        (profile.subscriptions, &profile.library);
    format!(
        "id={} addr={} laddr={local_address} fd=0 name={} age={} idle={} flags={} db={} sub={channels} psub={patterns} ssub={shard_channels} \
         multi={} qbuf={} qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem={unsent} tot-mem={unsent} events=r cmd={} user={} \
         redir={} resp={} lib-name={library} lib-ver={version}\n",
        client.id,
        client.address,
        profile.name,
        client.connected.elapsed().as_secs(),
        client.idle_time().as_secs(),
        if flags.is_empty() { "N" } else { &flags },
        profile.db,
        profile.queued.map_or(-1, |queued| queued as i64),
        client.last_command().bytes,
        client.last_command().spec.map_or("NULL", |spec| spec.name),
        profile.user.escape_default(),
        redirect.unwrap_or(-1),
        2 + u8::from(profile.is_resp3),
        unsent = profile.unsent_bytes,
    )
}

pub(super) fn open_clients(hub: &Hub) -> Vec<Arc<Client>> {
    hub.clients().into_iter().filter(|client| !client.is_closed()).collect()
}

fn listed(session: &Session, args: &[&[u8]]) -> Result<Vec<Arc<Client>>> {
    let mut options = Options(args);
    if !options.accept("id") {
        return client_filters::select(session, args, false);
    }
    let parse = |id: &&[u8]| parse_i64(id).ok_or(Error::fixed("ERR Invalid client ID"));
    let ids = options.0.iter().map(parse).collect::<Result<Vec<_>>>()?;
    Ok(open_clients(&session.hub).into_iter().filter(|client| ids.contains(&(client.id as i64))).collect())
}

fn kill(session: &Session, args: &[&[u8]], out: &mut Output) -> Result {
    if let [address] = args {
        let clients = client_filters::select(session, &[b"addr", address], false)?;
        clients.first().ok_or(Error::fixed("ERR No such client"))?.close();
        out.ok();
        return Ok(());
    }
    let clients = client_filters::select(session, args, true)?;
    clients.iter().for_each(|client| client.close());
    out.count(clients.len());
    Ok(())
}

/// Answers once the wait has ended, which takes a write to the log. An element that is pushed after the answer stays in its list.
pub(super) async fn unblock(hub: &Hub, args: &[&[u8]]) -> Result<bool> {
    let mut options = Options(&args[1..]);
    let with_error = !options.accept("timeout") && options.accept("error");
    options.finish().map_err(|_| Error::new("CLIENT UNBLOCK reason should be TIMEOUT or ERROR"))?;
    let client = hub.client(integer(args[0])? as u64).filter(|client| client.profile().is_blocked);
    let (pending, ended) = oneshot::channel();
    if client.map(|client| client.send(Mail::Unblock { with_error, pending })).is_none() {
        return Ok(false);
    }
    // The other connection may be stuck in a write to its socket.
    timeout(DRAIN_TIMEOUT, ended).await.ok();
    Ok(true)
}

fn parse_pause(args: &[&[u8]]) -> Result<Pause> {
    let ms = parse_i64(args[0]).ok_or(Error::fixed("ERR timeout is not an integer or out of range"))?;
    let ms = u64::try_from(ms).map_err(|_| Error::new("timeout is negative"))?;
    let mut options = Options(&args[1..]);
    let includes_reads = options.accept("all") || !options.accept("write");
    options.finish().map_err(|_| Error::new("CLIENT PAUSE mode must be WRITE or ALL"))?;
    let until = tokio::time::Instant::now() + Duration::from_millis(ms.min(PAUSE_MS_MAX));
    Ok(Pause { until, includes_reads })
}
