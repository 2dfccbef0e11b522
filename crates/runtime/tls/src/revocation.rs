//! Certificate revocation lists.
//!
//! As in etcd, a list counts because the operator named its file. Its signature and dates are not checked: it can only refuse
//! certificates, and whoever could forge the file could as well empty it.

use std::collections::BTreeSet;

use x509_parser::prelude::{CertificateRevocationList, FromDer};

use crate::certificate::Certificate;

/// The lists of one file.
#[derive(Debug, Default)]
pub(crate) struct Revocations(Vec<List>);

#[derive(Debug)]
struct List {
    issuer: Vec<u8>,
    serials: BTreeSet<Vec<u8>>,
}

impl Revocations {
    /// Parses lists of version 1 or 2 that follow one another; `None` unless `der` is that and nothing else.
    pub(crate) fn parse(mut der: &[u8]) -> Option<Revocations> {
        let mut lists = Vec::new();
        while !der.is_empty() || lists.is_empty() {
            let (rest, list) = CertificateRevocationList::from_der(der).ok()?;
            let serials =
                list.iter_revoked_certificates().map(|entry| entry.serial().to_bytes_be()).collect();
            lists.push(List { issuer: list.issuer().as_raw().to_vec(), serials });
            der = rest;
        }
        Some(Revocations(lists))
    }

    /// Whether the certificate is revoked. The lists of its issuer decide. If there is none, its serial number is looked up in the
    /// others, as etcd does, except in those that it issued itself.
    pub(crate) fn contains(&self, certificate: &Certificate) -> bool {
        let has_own = self.0.iter().any(|list| list.issuer == certificate.issuer);
        let applies = |list: &&List| {
            if has_own { list.issuer == certificate.issuer } else { list.issuer != certificate.subject }
        };
        self.0.iter().filter(applies).any(|list| list.serials.contains(&certificate.serial))
    }
}
