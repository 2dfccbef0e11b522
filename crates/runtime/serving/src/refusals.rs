//! Counts the clients that this process turns away before any service counts a request of theirs, or for lack of a right.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard};

use tls::rustls::{self, AlertDescription, CertificateError};
use types::sync::lock;

use crate::failures::{Reason, RequestKind, Tally};
use crate::health::{ErrorKind, ErrorName, Report};

sim_hooks::process_local! {
    static COUNTS: Mutex<BTreeMap<ErrorName, u64>> = Mutex::new(BTreeMap::new());
}

sim_hooks::process_local! {
    static FAILURES: Mutex<BTreeMap<(&'static str, Reason), u64>> = Mutex::new(BTreeMap::new());
}

/// Counts one refusal. `service` is a protocol or a port of this member, and never a client's text.
pub fn note(service: &str, error: &'static str, kind: ErrorKind) {
    *counts().entry(ErrorName { service: service.to_owned(), error, kind }).or_default() += 1;
}

/// Counts one failure of a [kind of request](RequestKind::name) that has no total.
#[cold]
pub fn note_failure(kind: &'static str, reason: Reason) {
    *lock(&FAILURES).entry((kind, reason)).or_default() += 1;
}

/// Why a client's TLS handshake failed, as a noun phrase. `None` if it only connected and left, as a load balancer's check does.
pub fn handshake_failure(error: &io::Error) -> Option<&'static str> {
    use rustls::Error::{
        AlertReceived, InvalidCertificate, InvalidMessage, NoCertificatesPresented, PeerIncompatible,
    };
    Some(match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        InvalidCertificate(CertificateError::Expired) => "an expired client certificate",
        InvalidCertificate(CertificateError::Revoked) => "a revoked client certificate",
        InvalidCertificate(CertificateError::UnknownIssuer) => {
            "a client certificate from a CA that is not trusted"
        }
        InvalidCertificate(_) => "a client certificate whose name, dates, usage or CA are not accepted",
        NoCertificatesPresented => "a missing client certificate",
        AlertReceived(AlertDescription::UnknownCA) => {
            "a client that does not trust the CA of the port's certificate"
        }
        AlertReceived(AlertDescription::CertificateExpired) => {
            "a client that finds the port's certificate expired"
        }
        AlertReceived(AlertDescription::BadCertificate | AlertDescription::CertificateUnknown) => {
            "a client that rejects the port's certificate"
        }
        PeerIncompatible(_) => "a client with no TLS version or cipher suite in common",
        InvalidMessage(_) => "a client that does not speak TLS",
        _ => "a failed TLS handshake",
    })
}

/// Adds the counts so far.
pub fn report(report: &mut Report) {
    for (&(kind, reason), &failed) in lock(&FAILURES).iter() {
        report.failures.insert((RequestKind::named(kind), reason), Tally { failed, all: None });
    }
    for (ErrorName { service, error, kind }, count) in counts().iter() {
        report.count_error(service, error, *kind, *count);
    }
}

fn counts() -> MutexGuard<'static, BTreeMap<ErrorName, u64>> {
    lock(&COUNTS)
}
