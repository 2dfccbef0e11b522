//! Certificates that are renewed while the process runs.
//!
//! The files are read on a thread of their own, because their mount may hang. The last configuration then stays in use.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use os::BlockingCall;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use types::sync::lock;

use crate::certificate::Certificate;
use crate::load::{authorities, check_dates, client, expiry, files, leaf, server};
use crate::names::check_host;
use crate::{Options, TlsError};

/// How often the files are looked at, at most.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long the connection that causes a look waits for it, so that it gets what was renewed before. No other connection waits.
const LOOK_WAIT: Duration = Duration::from_millis(250);
/// Files that have not answered for this long are reported.
const HUNG_AFTER: Duration = Duration::from_secs(5);

/// The latest configuration for a side: [`ServerConfig`] for who accepts, [`ClientConfig`] for who dials.
#[derive(Debug)]
pub struct Tls<C> {
    source: Arc<Source<C>>,
    last_look: Mutex<Look>,
}

/// When the files were last looked at, and the call that does so. It may not have ended.
#[derive(Debug)]
struct Look {
    at: Instant,
    call: Option<BlockingCall<()>>,
}

#[derive(Debug)]
struct Source<C> {
    options: Arc<Options>,
    load: fn(&Arc<Options>) -> Result<C, TlsError>,
    /// Never locked while a file is read.
    state: Mutex<State<C>>,
}

#[derive(Debug)]
struct State<C> {
    latest: Arc<C>,
    /// Until when that is good.
    expires_at: Option<SystemTime>,
    authorities: Vec<CertificateDer<'static>>,
    leaf: Option<Certificate>,
    /// Why the files as they are now cannot be used.
    failure: Option<String>,
    /// Whether the files were refused only for the certificate's dates, so that time alone can make them usable.
    is_deferred: bool,
    /// When each file was last written, and its length.
    stamps: Vec<Option<(SystemTime, u64)>>,
}

impl Tls<ServerConfig> {
    /// Reads the files for a side that accepts.
    ///
    /// # Errors
    /// [`TlsError`] names the file.
    pub fn accepting(options: Options) -> Result<Tls<ServerConfig>, TlsError> {
        Tls::open(options, server)
    }

    /// Whether a client that expects `host` would refuse the certificate for its names.
    pub fn lacks_name(&self, host: &str) -> bool {
        lock(&self.source.state)
            .leaf
            .as_ref()
            .is_some_and(|leaf| check_host(leaf, &[host.to_owned()]).is_err())
    }

    /// Whether this port accepts certificates of any name from an authority that `other` trusts too.
    pub fn accepts_clients_of(&self, other: &Tls<ServerConfig>) -> bool {
        let options = &self.source.options;
        let checks_names = !options.allowed_common_names.is_empty() || !options.allowed_hostnames.is_empty();
        let theirs = other.state().authorities.clone();
        !checks_names && self.state().authorities.iter().any(|authority| theirs.contains(authority))
    }
}

impl Tls<ClientConfig> {
    /// Reads the files for a side that dials.
    ///
    /// # Errors
    /// [`TlsError`] names the file.
    pub fn dialing(options: Options) -> Result<Tls<ClientConfig>, TlsError> {
        Tls::open(options, client)
    }
}

impl<C: Send + Sync + 'static> Tls<C> {
    fn open(options: Options, load: fn(&Arc<Options>) -> Result<C, TlsError>) -> Result<Tls<C>, TlsError> {
        let options = Arc::new(options);
        let stamps = stamps(&options);
        let latest = Arc::new(load(&options)?);
        let (expires_at, authorities) = (expiry(&options), authorities(&options));
        let leaf = leaf(&options);
        let state =
            State { latest, expires_at, authorities, leaf, failure: None, is_deferred: false, stamps };
        Ok(Tls {
            source: Arc::new(Source { options, load, state: Mutex::new(state) }),
            last_look: Mutex::new(Look { at: Instant::now(), call: None }),
        })
    }

    /// The configuration for the next connection: the last one that loaded without an error.
    pub fn latest(&self) -> Arc<C> {
        self.state().latest.clone()
    }

    /// Until when what is shown to the next connection is good; `None` if nothing is shown.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.state().expires_at
    }

    /// Why the files cannot be used as they are now. The next start would fail for that.
    pub fn reload_failure(&self) -> Option<String> {
        let failure = self.state().failure.clone();
        let pending_for = lock(&self.last_look).call.as_ref().and_then(BlockingCall::pending_for);
        if pending_for.is_some_and(|age| age >= HUNG_AFTER) {
            let paths = Vec::from_iter(files(&self.source.options).map(|path| path.display().to_string()));
            return Some(format!("the file system of {} does not answer", paths.join(" or ")));
        }
        failure
    }

    /// As [`latest`](Tls::latest) at the time `now`, but it waits for the files however long they take. For tests.
    pub fn latest_at(&self, now: Instant) -> Arc<C> {
        self.look(now, Duration::MAX);
        lock(&self.source.state).latest.clone()
    }

    fn state(&self) -> MutexGuard<'_, State<C>> {
        self.look(Instant::now(), LOOK_WAIT);
        lock(&self.source.state)
    }

    /// Looks at the files if that is due, and no earlier look still hangs.
    fn look(&self, now: Instant, wait: Duration) {
        let mut last = lock(&self.last_look);
        if now.saturating_duration_since(last.at) < LOOK_EVERY
            || last.call.as_ref().is_some_and(|call| call.pending_for().is_some())
            || files(&self.source.options).next().is_none()
        {
            return;
        }
        let source = self.source.clone();
        let call = BlockingCall::start("tls-files", move || source.reload_if_changed())
            .inspect_err(|error| tracing::warn!(%error, "cannot look for new certificates"))
            .ok();
        *last = Look { at: now, call: call.clone() };
        drop(last);
        if let Some(call) = call {
            call.wait(wait);
        }
    }
}

impl<C> Source<C> {
    fn reload_if_changed(&self) {
        let stamps = stamps(&self.options);
        let mut state = lock(&self.state);
        if state.stamps == stamps && !state.is_deferred {
            return;
        }
        state.stamps = stamps;
        let is_in_date = state.expires_at.is_some_and(|end| SystemTime::now() < end);
        drop(state);

        let loaded = (self.load)(&self.options);
        let dates = if is_in_date && loaded.is_ok() { check_dates(&self.options) } else { Ok(()) };
        let (expires_at, authorities) = (expiry(&self.options), authorities(&self.options));
        let leaf = leaf(&self.options);

        let mut state = lock(&self.state);
        state.is_deferred = dates.is_err();
        match dates.and(loaded) {
            Ok(latest) => {
                (state.latest, state.failure) = (Arc::new(latest), None);
                (state.expires_at, state.authorities) = (expires_at, authorities);
                state.leaf = leaf;
                tracing::info!(cert = ?self.options.cert_file, "certificates changed: the new ones are in use");
            }
            Err(error) if state.failure == Some(error.to_string()) => {}
            Err(error) => {
                state.failure = Some(error.to_string());
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::error!(%error, cause, "certificates changed, but cannot be used: the old ones stay");
            }
        }
    }
}

fn stamps(options: &Options) -> Vec<Option<(SystemTime, u64)>> {
    let stamp = |path: &Path| {
        os::watched(path, fs::metadata).ok().and_then(|file| Some((file.modified().ok()?, file.len())))
    };
    files(options).map(|path| stamp(path)).collect()
}
