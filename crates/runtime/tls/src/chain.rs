//! Whether a presented certificate leads to a trusted one, by the rules of Go's `crypto/x509`, which etcd uses.
//!
//! ```text
//!   leaf ──signed by──▶ presented intermediates ──signed by──▶ trusted certificate     or: the leaf itself is trusted
//!   then, along that path: dates, critical extensions, purpose, revocation, CA constraints, name constraints
//! ```
//!
//! The verifier of rustls follows the stricter rules of the public web: it refuses version 1 certificates and leaves that are marked
//! as CAs, both of which OpenSSL makes by default. So it judges only the paths to public CAs (`public`).
//! Parsing and cryptography are still the libraries'.

use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};

use crate::certificate::Certificate;
use crate::public::PublicCas;
use crate::refusal::{Cause, Refusal};
use crate::revocation::Revocations;

/// Bounds the work that a stranger's pile of certificates can cause. Go has the same limit.
const SIGNATURE_CHECKS_MAX: usize = 100;

/// The role in which a certificate is presented.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose<'a> {
    /// `host` is the dialed name, for rustls. Below a private CA, only the caller checks it.
    Server {
        host: Option<&'a ServerName<'a>>,
    },
    Client,
}

/// What certificates are verified against.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) anchors: Vec<Certificate>,
    pub(crate) public_cas: PublicCas,
    pub(crate) revocations: Revocations,
    pub(crate) algorithms: &'static [&'static dyn SignatureVerificationAlgorithm],
}

impl Trust {
    /// Succeeds if any path from `leaf` to a trusted certificate passes every check. `presented` may be in any order.
    pub(crate) fn verify(
        &self,
        leaf: &Certificate,
        presented: &[CertificateDer<'_>],
        purpose: Purpose<'_>,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        // One that cannot be parsed is on no path.
        let intermediates: Vec<_> = presented.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
        let mut search = Search {
            trust: self,
            intermediates: &intermediates,
            purpose,
            now,
            checks_left: SIGNATURE_CHECKS_MAX,
            bad_path: None,
            bad_signature: None,
        };
        if self.anchors.iter().any(|anchor| anchor.der == leaf.der) {
            return search.check_path(&[leaf]);
        }
        if search.extend(&[leaf]) {
            return Ok(());
        }
        let otherwise = if search.checks_left == 0 { Cause::TooComplex } else { Cause::UnknownIssuer };
        Err(search.bad_path.or(search.bad_signature).unwrap_or_else(|| leaf.refused(otherwise)))
    }
}

/// A depth-first search for a valid path.
struct Search<'a> {
    trust: &'a Trust,
    intermediates: &'a [Certificate],
    purpose: Purpose<'a>,
    now: UnixTime,
    checks_left: usize,
    /// Why the first path that reached a trusted certificate failed: the most telling cause.
    bad_path: Option<Refusal>,
    /// Why the first issuer of the right name did not fit.
    bad_signature: Option<Refusal>,
}

impl<'a> Search<'a> {
    /// Whether `path`, which starts at the leaf, can be continued to a valid one.
    fn extend(&mut self, path: &[&'a Certificate]) -> bool {
        let Some(last) = path.last() else { return false };
        let anchors = self.trust.anchors.iter().map(|anchor| (anchor, true));
        for (issuer, is_anchor) in anchors.chain(self.intermediates.iter().map(|other| (other, false))) {
            if issuer.subject != last.issuer || path.iter().any(|used| used.der == issuer.der) {
                continue;
            }
            let Some(checks_left) = self.checks_left.checked_sub(1) else { return false };
            self.checks_left = checks_left;
            if let Err(refusal) = last.check_signed_by(issuer, self.trust.algorithms) {
                self.bad_signature.get_or_insert(refusal);
                continue;
            }
            let longer = [path, &[issuer]].concat();
            let is_valid = if is_anchor { self.accepts(&longer) } else { self.extend(&longer) };
            if is_valid {
                return true;
            }
        }
        false
    }

    fn accepts(&mut self, path: &[&Certificate]) -> bool {
        let Err(refusal) = self.check_path(path) else { return true };
        self.bad_path.get_or_insert(refusal);
        false
    }

    /// Checks a path from the leaf to a trusted certificate, whose signatures are known to be good.
    fn check_path(&self, path: &[&Certificate]) -> Result<(), Refusal> {
        for (depth, certificate) in path.iter().enumerate() {
            let refused = |cause| certificate.refused(cause);
            let (is_leaf, is_anchor) = (depth == 0, depth + 1 == path.len());
            check_dates(certificate, self.now, is_leaf).map_err(refused)?;
            check_extensions(certificate, self.purpose).map_err(refused)?;
            // A root's serial number is not from the series that it issues, and may equal one of them.
            let is_root = !is_leaf && is_anchor && certificate.issuer == certificate.subject;
            if !is_root && self.trust.revocations.contains(certificate) {
                return Err(refused(Cause::Revoked));
            }
            if !is_leaf {
                check_issuer(certificate, is_anchor, depth - 1).map_err(refused)?;
                for below in &path[..depth] {
                    let checked = certificate.extensions.constraints.check(&below.extensions.names);
                    checked.map_err(|cause| below.refused(cause))?;
                }
            }
        }
        match self.purpose {
            Purpose::Server { host } => {
                self.trust.public_cas.check(path, host, self.now, self.trust.algorithms)
            }
            Purpose::Client => Ok(()),
        }
    }
}

pub(crate) fn check_dates(certificate: &Certificate, now: UnixTime, is_leaf: bool) -> Result<(), Cause> {
    let (not_before, not_after) = (certificate.validity.not_before, certificate.validity.not_after);
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < not_before.timestamp() {
        return Err(Cause::NotYetValid { not_before });
    }
    if now > not_after.timestamp() {
        return Err(if is_leaf { Cause::Expired } else { Cause::CaExpired { not_after } });
    }
    Ok(())
}

/// The extended key usage of a CA limits everything below it.
fn check_extensions(certificate: &Certificate, purpose: Purpose<'_>) -> Result<(), Cause> {
    let extensions = &certificate.extensions;
    if let Some(oid) = &extensions.unsupported_critical {
        return Err(Cause::CriticalExtension { oid: oid.clone() });
    }
    match purpose {
        Purpose::Server { .. } if extensions.forbids_server_auth => {
            Err(Cause::Purpose { needed: "serverAuth" })
        }
        Purpose::Client if extensions.forbids_client_auth => Err(Cause::Purpose { needed: "clientAuth" }),
        _ => Ok(()),
    }
}

/// A version 1 certificate cannot say that it is a CA, so it may sign only if the operator trusts it directly.
fn check_issuer(issuer: &Certificate, is_anchor: bool, intermediates_below: usize) -> Result<(), Cause> {
    let extensions = &issuer.extensions;
    let is_trusted_version_1 = is_anchor && !issuer.is_version_3;
    if !extensions.is_ca && !is_trusted_version_1 {
        return Err(Cause::NotCa);
    }
    if extensions.forbids_certificate_signing {
        return Err(Cause::MayNotSign);
    }
    match extensions.path_len_max {
        Some(max) if intermediates_below > max as usize => Err(Cause::PathTooLong { max }),
        _ => Ok(()),
    }
}
