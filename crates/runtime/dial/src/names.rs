//! Looks up the names of peers, and keeps the last addresses of each for when the name servers are slow or down.
//!
//! The C library waits 5 s for a silent server before it asks the next, and a lookup cannot be cancelled. So a lookup outlives the
//! callers that give up, and its result serves the next ones. An old address is harmless: peers prove who they are when they connect.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use os::BlockingCall;
use types::sync::lock;

/// A caller that has earlier addresses waits this long for new ones.
const FRESH_WAIT: Duration = Duration::from_millis(500);
/// A caller that has none waits longer than the C library does with its defaults: two attempts of 5 s at each of three servers.
const FIRST_WAIT: Duration = Duration::from_secs(40);
/// A working name server answers sooner, however far away it is.
const SLOW: Duration = Duration::from_secs(3);
/// How long a slow lookup is reported. Peers that are connected cause no further ones.
const REPORTED_FOR: Duration = Duration::from_secs(300);

sim_hooks::process_local! {
    static NAMES: Mutex<BTreeMap<String, Arc<Name>>> = Mutex::new(BTreeMap::new());
}

/// The error is shared by all who have waited for the lookup.
type Found = Result<Vec<SocketAddr>, Arc<io::Error>>;

#[derive(Default)]
struct Name(Mutex<State>);

#[derive(Default)]
struct State {
    /// Of the last lookup that succeeded.
    addresses: Option<Vec<SocketAddr>>,
    /// The latest, which may have ended.
    lookup: Option<BlockingCall<Found>>,
    /// When the last lookup ended and how long it took, if it was slow.
    slow: Option<(Instant, Duration)>,
}

/// A name whose lookup is slow, or lately was.
#[derive(Clone, Debug)]
pub struct SlowLookup {
    /// `HOST:PORT`.
    pub authority: String,
    /// How long it took, or has taken so far.
    pub took: Duration,
}

/// The addresses of a peer's `HOST:PORT`: fresh ones if the lookup succeeds quickly, and otherwise the last that were found.
///
/// # Errors
/// The lookup fails, and none has succeeded before.
pub fn resolve_blocking(authority: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = authority.parse() {
        return Ok(vec![address]);
    }
    let name = lock(&NAMES).entry(authority.to_owned()).or_default().clone();
    let authority = authority.to_owned();
    name.resolve(move || authority.to_socket_addrs().map(Iterator::collect))
}

/// As [`resolve_blocking`]. If the future is dropped, the lookup goes on for the next caller.
///
/// # Errors
/// Likewise.
pub fn resolve(authority: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    let authority = authority.to_owned();
    Box::pin(async move {
        match authority.parse() {
            Ok(address) => Ok(vec![address]),
            Err(_) => tokio::task::spawn_blocking(move || resolve_blocking(&authority)).await?,
        }
    })
}

/// The slow lookups of this process.
pub fn slow_lookups() -> Vec<SlowLookup> {
    let names = lock(&NAMES);
    names
        .iter()
        .filter_map(|(authority, name)| {
            Some(SlowLookup { authority: authority.clone(), took: name.slowness()? })
        })
        .collect()
}

impl Name {
    fn resolve(
        self: &Arc<Self>,
        look_up: impl FnOnce() -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let mut state = lock(&self.0);
        let lookup = match state.lookup.clone().filter(|lookup| lookup.pending_for().is_some()) {
            Some(pending) => pending,
            None => {
                let name = self.clone();
                state.lookup.insert(BlockingCall::start("name-lookup", move || name.update(look_up))?).clone()
            }
        };
        let wait = match (&state.addresses, state.slow) {
            (None, _) => FIRST_WAIT,
            (Some(_), None) => FRESH_WAIT,
            (Some(_), Some(_)) => Duration::ZERO,
        };
        drop(state);
        let failure = match lookup.wait(wait) {
            Some(Ok(addresses)) => return Ok(addresses),
            Some(Err(error)) => io::Error::new(error.kind(), error),
            None => io::Error::other("no name server has answered"),
        };
        lock(&self.0).addresses.clone().ok_or(failure)
    }

    fn update(&self, look_up: impl FnOnce() -> io::Result<Vec<SocketAddr>>) -> Found {
        let started = Instant::now();
        let found = look_up().map_err(Arc::new);
        let mut state = lock(&self.0);
        state.slow = Some((Instant::now(), started.elapsed())).filter(|(_, took)| *took >= SLOW);
        if let Ok(addresses) = &found {
            state.addresses = Some(addresses.clone());
        }
        found
    }

    fn slowness(&self) -> Option<Duration> {
        let state = lock(&self.0);
        let pending = state.lookup.as_ref().and_then(BlockingCall::pending_for).filter(|age| *age >= SLOW);
        let ended = state.slow.filter(|(at, _)| at.elapsed() < REPORTED_FOR).map(|(_, took)| took);
        pending.max(ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_addresses_serve_while_lookups_hang_or_fail() {
        let (name, at) = (Arc::new(Name::default()), |port| vec![SocketAddr::from(([127, 0, 0, 1], port))]);
        let settle = || {
            let lookup = lock(&name.0).lookup.clone().unwrap();
            lookup.wait(Duration::from_secs(3600)).unwrap().is_ok()
        };
        let refusal = name.resolve(|| Err(io::Error::other("no such name"))).unwrap_err();
        assert_eq!(refusal.to_string(), "no such name");
        assert_eq!(name.resolve(move || Ok(at(1))).unwrap(), at(1));
        assert_eq!(name.slowness(), None);

        let (answer, answered) = std::sync::mpsc::channel();
        assert_eq!(name.resolve(move || Ok(answered.recv().unwrap())).unwrap(), at(1));
        assert_eq!(name.resolve(|| unreachable!("a lookup is pending")).unwrap(), at(1));
        answer.send(at(2)).unwrap();
        assert!(settle());

        assert_eq!(name.resolve(|| Err(io::Error::other("the server is down"))).unwrap(), at(2));
        assert!(!settle());
    }
}
