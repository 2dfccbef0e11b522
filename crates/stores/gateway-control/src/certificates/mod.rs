//! The certificates of sites, chosen by the name in the TLS handshake (SNI).
//!
//! ```text
//!   directory of PEM files ───────────────────────────────┐
//!   CA ◀──issuer (any one gateway)──▶ rows in `system` ──▶ Certificates ──▶ handshakes, HTTP-01 challenges
//! ```

mod authority;
mod backoff;
mod certificate;
mod directory;
mod issuer;
mod rows;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tls::rustls::server::{ClientHello, ResolvesServerCert};
use tls::rustls::sign::CertifiedKey;

pub use self::authority::Acme;
use self::certificate::Certificate;
pub use self::directory::Directory;
pub use self::issuer::Issuer;
pub use self::rows::AcmeRows;
use crate::store::wire::Row;
use crate::util::unix_seconds;

const CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";

/// The certificates in force.
#[derive(Default)]
pub struct Certificates {
    /// By each of their names, which may begin with `*.`.
    files: ArcSwap<HashMap<String, Arc<Certificate>>>,
    acme: ArcSwap<AcmeRows>,
}

/// Chooses a site's certificate, or else the listener's own.
pub struct ByName {
    /// The certificates of sites.
    pub sites: Arc<Certificates>,
    /// The listener's own.
    pub fallback: Option<Arc<dyn ResolvesServerCert>>,
}

impl Certificates {
    /// The ACME rows in force.
    pub fn acme(&self) -> Arc<AcmeRows> {
        self.acme.load_full()
    }

    /// Takes changed rows from the store, or with `reset` all of them.
    pub fn apply(&self, reset: bool, changes: Vec<Row>) {
        if reset || !changes.is_empty() {
            let mut rows = if reset { AcmeRows::default() } else { AcmeRows::clone(&self.acme()) };
            changes.into_iter().for_each(|row| rows.apply(row));
            self.acme.store(Arc::new(rows));
        }
    }

    /// The key authorization, if this is the CA's request for a pending challenge. Any other goes to the routes.
    #[inline]
    pub fn answer_challenge(&self, host: &str, path: &str) -> Option<String> {
        let token = path.strip_prefix(CHALLENGE_PREFIX)?;
        let proof = self.acme().hosts.get(host)?.row.challenge.clone()?;
        (proof.split_once('.')?.0 == token).then_some(proof)
    }

    /// When the certificates of the files and of `hosts` expire, in Unix seconds; 0 if there is none.
    pub fn expiries(&self, hosts: BTreeSet<String>) -> BTreeMap<String, u64> {
        let expiry = |name: String| {
            let expires_at = self.find(&name).map_or(0, |certificate| certificate.expires_at);
            (name, expires_at)
        };
        self.files.load().keys().cloned().chain(hosts).map(expiry).collect()
    }

    /// An exact name comes before a wildcard, a file before ACME, and an expired certificate last.
    fn find(&self, name: &str) -> Option<Arc<Certificate>> {
        let (files, acme, now) = (self.files.load(), self.acme.load(), unix_seconds());
        let candidates = [
            files.get(name),
            acme.hosts.get(name).and_then(|host| host.certificate.as_ref()),
            name.split_once('.').and_then(|(_, parent)| files.get(&format!("*.{parent}"))),
        ];
        candidates.into_iter().flatten().min_by_key(|certificate| certificate.expires_at < now).cloned()
    }
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match hello.server_name().and_then(|name| self.sites.find(name.trim_end_matches('.'))) {
            Some(certificate) => certificate.resolver.resolve(hello),
            None => self.fallback.as_ref()?.resolve(hello),
        }
    }
}

impl fmt::Debug for ByName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByName").finish_non_exhaustive()
    }
}
