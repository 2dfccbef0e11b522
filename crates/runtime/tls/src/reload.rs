//! Certificates that are renewed while the process runs.

use std::fs;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use types::sync::lock;

use crate::load::{authorities, check_dates, client, expiry, files, server};
use crate::{Options, TlsError};

/// How often the files are looked at, at most.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The latest configuration for a side: [`ServerConfig`] for who accepts, [`ClientConfig`] for who dials.
#[derive(Debug)]
pub struct Tls<C> {
    options: Arc<Options>,
    load: fn(&Arc<Options>) -> Result<C, TlsError>,
    state: Mutex<State<C>>,
}

#[derive(Debug)]
struct State<C> {
    latest: Arc<C>,
    /// Until when that is good.
    expires_at: Option<SystemTime>,
    authorities: Vec<CertificateDer<'static>>,
    looked_at: Instant,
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

    /// Whether this port accepts certificates of any name from an authority that `other` trusts too.
    pub fn accepts_clients_of(&self, other: &Tls<ServerConfig>) -> bool {
        let checks_names =
            !self.options.allowed_common_names.is_empty() || !self.options.allowed_hostnames.is_empty();
        let theirs = other.look(Instant::now()).authorities.clone();
        !checks_names
            && self.look(Instant::now()).authorities.iter().any(|authority| theirs.contains(authority))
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

impl<C> Tls<C> {
    fn open(options: Options, load: fn(&Arc<Options>) -> Result<C, TlsError>) -> Result<Tls<C>, TlsError> {
        let options = Arc::new(options);
        let stamps = stamps(&options);
        let latest = Arc::new(load(&options)?);
        let (expires_at, authorities) = (expiry(&options), authorities(&options));
        let state = State {
            latest,
            expires_at,
            authorities,
            failure: None,
            is_deferred: false,
            looked_at: Instant::now(),
            stamps,
        };
        Ok(Tls { options, load, state: Mutex::new(state) })
    }

    /// The configuration for the next connection: the last one that loaded without an error.
    pub fn latest(&self) -> Arc<C> {
        self.latest_at(Instant::now())
    }

    /// Until when what is shown to the next connection is good; `None` if nothing is shown.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.look(Instant::now()).expires_at
    }

    /// Why the files that have changed since the start cannot be used. The next start would fail for that.
    pub fn reload_failure(&self) -> Option<String> {
        self.look(Instant::now()).failure.clone()
    }

    /// For a connection that begins at `now`. The files are looked at once a second at most.
    pub fn latest_at(&self, now: Instant) -> Arc<C> {
        self.look(now).latest.clone()
    }

    fn look(&self, now: Instant) -> MutexGuard<'_, State<C>> {
        let mut state = lock(&self.state);
        if now.saturating_duration_since(state.looked_at) >= LOOK_EVERY {
            state.looked_at = now;
            let stamps = stamps(&self.options);
            if state.stamps != stamps || state.is_deferred {
                state.stamps = stamps;
                self.reload(&mut state);
            }
        }
        state
    }

    fn reload(&self, state: &mut State<C>) {
        let is_in_date = state.expires_at.is_some_and(|end| SystemTime::now() < end);
        let loaded = (self.load)(&self.options);
        let dates = if is_in_date && loaded.is_ok() { check_dates(&self.options) } else { Ok(()) };
        state.is_deferred = dates.is_err();
        match dates.and(loaded) {
            Ok(latest) => {
                (state.latest, state.failure) = (Arc::new(latest), None);
                (state.expires_at, state.authorities) = (expiry(&self.options), authorities(&self.options));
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
    let stamp = |path| fs::metadata(path).ok().and_then(|file| Some((file.modified().ok()?, file.len())));
    files(options).map(stamp).collect()
}
