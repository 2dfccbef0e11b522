//! An authority that gives out certificates, good and bad ones, for tests.
#![allow(clippy::unwrap_used, reason = "a test that cannot write its files fails")]

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use crate::Options;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
    KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
};

/// Its files are gone when it is dropped.
pub struct Authority {
    directory: tempfile::TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
    serials: Mutex<BTreeMap<String, u64>>,
}

/// What is wrong with a certificate.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wish {
    /// It was good until yesterday.
    pub expired: bool,
}

const DAY: Duration = Duration::from_secs(86_400);

impl Authority {
    /// An authority like another, but for its key.
    #[allow(clippy::new_without_default, reason = "no two are the same")]
    pub fn new() -> Authority {
        Authority::named("authority")
    }

    /// The same, with a name of its own.
    pub fn named(name: &str) -> Authority {
        let directory = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        fs::write(directory.path().join("ca.pem"), issuer.pem()).unwrap();
        Authority { directory, issuer, serials: Mutex::default() }
    }

    /// What to believe it by.
    pub fn certificate_file(&self) -> PathBuf {
        self.directory.path().join("ca.pem")
    }

    /// Gives `name` a new certificate for this machine, and options that show it and believe this authority.
    pub fn options(&self, name: &str, wish: Wish) -> Options {
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let serial = {
            let mut serials = self.serials.lock().unwrap();
            let next = serials.len() as u64 + 1;
            serials.insert(name.to_owned(), next);
            next
        };
        params.serial_number = Some(SerialNumber::from(serial));
        let now = SystemTime::now();
        params.not_before = (now - 2 * DAY).into();
        params.not_after = if wish.expired { now - DAY } else { now + DAY }.into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let file = |kind: &str, text: String| {
            let path = self.directory.path().join(format!("{name}.{kind}"));
            fs::write(&path, text).unwrap();
            Some(path)
        };
        Options {
            cert_file: file("pem", certificate.pem()),
            key_file: file("key", key.serialize_pem()),
            trusted_ca_file: Some(self.certificate_file()),
            ..Options::default()
        }
    }

    /// Declares the certificates of these names void, in a list.
    pub fn revoke(&self, names: &[&str]) -> PathBuf {
        let now = SystemTime::now();
        let revoked = names.iter().map(|name| RevokedCertParams {
            serial_number: SerialNumber::from(self.serials.lock().unwrap()[*name]),
            revocation_time: (now - DAY).into(),
            reason_code: None,
            invalidity_date: None,
        });
        let params = CertificateRevocationListParams {
            this_update: (now - DAY).into(),
            next_update: (now + DAY).into(),
            crl_number: SerialNumber::from(1_u64),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let path = self.directory.path().join("revoked.pem");
        fs::write(&path, params.signed_by(&self.issuer).unwrap().pem().unwrap()).unwrap();
        path
    }
}
