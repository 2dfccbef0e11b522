//! Servers' certificates from public CAs, which the verifier of rustls must accept.
//!
//! Anybody can get such a certificate, so a mistake in `chain` or `names` must not be enough to let one pass. A CA is public if it
//! is on Mozilla's list. Being in the system's store does not make it public: operators add private CAs there, and rustls refuses
//! many of their certificates. The list itself adds no trust.

use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;

use crate::certificate::Certificate;
use crate::refusal::{Cause, Refusal};

/// The CAs that count as public.
#[derive(Debug)]
pub(crate) struct PublicCas(&'static [TrustAnchor<'static>]);

impl PublicCas {
    pub(crate) const MOZILLA: PublicCas = PublicCas(webpki_roots::TLS_SERVER_ROOTS);

    /// Has rustls verify a path from a server's certificate to a trusted CA, if that CA is public.
    pub(crate) fn check(
        &self,
        path: &[&Certificate],
        host: Option<&ServerName<'_>>,
        now: UnixTime,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Refusal> {
        let [leaf, intermediates @ .., anchor] = path else { return Ok(()) };
        let Some(listed) = self.find(anchor) else { return Ok(()) };
        let roots = RootCertStore { roots: vec![listed.clone()] };
        let intermediates: Vec<_> =
            intermediates.iter().map(|it| CertificateDer::from(&it.der[..])).collect();
        let der = CertificateDer::from(&leaf.der[..]);
        let verified = ParsedCertificate::try_from(&der).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &intermediates, now, algorithms)?;
            host.map_or(Ok(()), |host| verify_server_name(&parsed, host))
        });
        verified.map_err(|error| leaf.refused(Cause::PublicRules(Box::new(error))))
    }

    /// The list has subjects and keys without the header of their outer `SEQUENCE`.
    fn find(&self, ca: &Certificate) -> Option<&TrustAnchor<'static>> {
        self.0.iter().find(|listed| {
            ca.subject.ends_with(&listed.subject) && ca.key.der.ends_with(&listed.subject_public_key_info)
        })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;
    use crate::chain::{Purpose, Trust};

    const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

    #[test]
    fn rustls_checks_the_chain_and_the_name_below_a_public_ca() {
        let chain = Chain::new(IsCa::NoCa);
        assert_eq!(chain.verify(&chain, &chain, "db.example"), Ok(()));
        let refusal = chain.verify(&chain, &chain, "other.example").unwrap_err();
        assert!(refusal.contains("not valid for name \"other.example\""), "{refusal}");
    }

    #[test]
    fn only_a_private_ca_may_mark_a_servers_certificate_as_a_ca() {
        let chain = Chain::new(CA);
        assert_eq!(chain.verify(&chain, &Chain::new(CA), "db.example"), Ok(()));
        let refusal = chain.verify(&chain, &chain, "db.example").unwrap_err();
        assert!(refusal.contains("CaUsedAsEndEntity"), "{refusal}");
    }

    #[test]
    fn a_public_ca_is_not_trusted_for_being_listed() {
        let chain = Chain::new(IsCa::NoCa);
        let refusal = chain.verify(&Chain::new(CA), &chain, "db.example").unwrap_err();
        assert!(refusal.contains("not signed by a trusted CA"), "{refusal}");
    }

    /// All chains have the same names, and different keys.
    struct Chain {
        leaf: CertificateDer<'static>,
        intermediate: CertificateDer<'static>,
        root: CertificateDer<'static>,
    }

    impl Chain {
        fn new(leaf_is_ca: IsCa) -> Chain {
            let params = |name: &str, is_ca| {
                let mut params = CertificateParams::new([name.to_owned()]).unwrap();
                params.distinguished_name.push(DnType::CommonName, name);
                params.is_ca = is_ca;
                params
            };
            let key = || KeyPair::generate().unwrap();
            let root = CertifiedIssuer::self_signed(params("root", CA), key()).unwrap();
            let intermediate = CertifiedIssuer::signed_by(params("intermediate", CA), key(), &root).unwrap();
            let leaf = params("db.example", leaf_is_ca).signed_by(&key(), &intermediate).unwrap();
            Chain {
                leaf: leaf.der().clone(),
                intermediate: intermediate.der().clone(),
                root: root.der().clone(),
            }
        }

        fn verify(&self, trusted: &Chain, public: &Chain, host: &str) -> Result<(), String> {
            let mut listed = RootCertStore::empty();
            listed.add(public.root.clone()).unwrap();
            let trust = Trust {
                anchors: vec![Certificate::parse(&trusted.root).unwrap()],
                public_cas: PublicCas(listed.roots.leak()),
                revocations: Default::default(),
                algorithms: rustls::crypto::aws_lc_rs::default_provider()
                    .signature_verification_algorithms
                    .all,
            };
            let host = ServerName::try_from(host).unwrap();
            let leaf = Certificate::parse(&self.leaf).unwrap();
            let presented = std::slice::from_ref(&self.intermediate);
            let verified =
                trust.verify(&leaf, presented, Purpose::Server { host: Some(&host) }, UnixTime::now());
            verified.map_err(|refusal| refusal.to_string())
        }
    }
}
