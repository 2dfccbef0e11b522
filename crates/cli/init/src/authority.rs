//! A certificate authority: a file of trusted certificates, and perhaps the key of one of them.
//!
//! While a CA is being replaced, the file has both the old and the new certificate. The one whose key is there signs.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, Issuer, KeyIdMethod,
    KeyPair, KeyUsagePurpose, SerialNumber,
};
use report::failure::Failure;
use tls::rustls::pki_types::pem::PemObject;
use tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Name};

use crate::files::{Access, Directory, lost};
use crate::shown;

pub const DAY: Duration = Duration::from_secs(86_400);
const VALID_DAYS: u32 = 3650;
/// A certificate begins this much earlier, for machines whose clocks are behind.
const CLOCK_SKEW: Duration = Duration::from_secs(3600);

/// Members have a CA of their own between themselves, so that no client can pose as a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Purpose {
    #[value(name = "ca")]
    Clients,
    #[value(name = "peer-ca")]
    Peers,
}

pub struct Authority {
    pub purpose: Purpose,
    certificates: Vec<Trusted>,
    /// `None` if the key is kept elsewhere.
    signer: Option<Signer>,
}

#[derive(Clone)]
struct Trusted {
    pem: String,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    public_key: Vec<u8>,
    expires_at: SystemTime,
    /// `None` if its name cannot be written into a certificate.
    as_issuer: Option<CertificateParams>,
}

struct Signer {
    key: KeyPair,
    certificate: Trusted,
}

impl Purpose {
    pub fn certificate_file(self) -> &'static str {
        match self {
            Purpose::Clients => "ca.pem",
            Purpose::Peers => "peer-ca.pem",
        }
    }

    /// What a member's certificate and key of this purpose are called, without their endings.
    pub fn identity(self) -> &'static str {
        match self {
            Purpose::Clients => "member",
            Purpose::Peers => "peer",
        }
    }

    fn key_file(self) -> &'static str {
        match self {
            Purpose::Clients => "ca.key",
            Purpose::Peers => "peer-ca.key",
        }
    }

    fn retired_key_file(self) -> String {
        format!("old-{}", self.key_file())
    }
}

impl Authority {
    /// Reads the CA. A new cluster without one gets one.
    pub fn open(top: &mut Directory, purpose: Purpose, is_new: bool) -> Result<Authority, Failure> {
        let (file, key_file) = (purpose.certificate_file(), purpose.key_file());
        let text = match top.read(file)? {
            Some(text) => text,
            None if !is_new => return Err(lost(&top.file(file))),
            None => {
                let key = create_key(top, key_file)?;
                top.create_if_missing(file, Access::Public, || self_signed(purpose, &key))?
            }
        };
        let path = shown(&top.file(file));
        let certificates =
            parse(&text).ok_or_else(|| Failure::new(format_args!("{path} is not certificates in PEM")))?;
        let Some(key) = read_key(top, key_file)? else {
            return Ok(Authority { purpose, certificates, signer: None });
        };
        let certificate = certificates.iter().find(|it| it.public_key == key.public_key_raw()).cloned();
        let certificate = certificate.ok_or_else(|| {
            Failure::new(format_args!(
                "{} is not the key of a certificate in {path}",
                shown(&top.file(key_file))
            ))
        })?;
        Ok(Authority { purpose, certificates, signer: Some(Signer { key, certificate }) })
    }

    /// Whether a new CA signs, and the old one is still trusted.
    pub fn has_successor(&self, top: &Directory) -> Result<bool, Failure> {
        let (Some(signer), Some(old)) = (&self.signer, read_key(top, &self.purpose.retired_key_file())?)
        else {
            return Ok(false);
        };
        let old = old.public_key_raw();
        Ok(signer.certificate.public_key != old && self.certificates.iter().any(|it| it.public_key == old))
    }

    /// Makes a new CA, which signs from now on. The old key stays, under another name.
    pub fn add_successor(self, top: &mut Directory) -> Result<Authority, Failure> {
        let (file, key_file) = (self.purpose.certificate_file(), self.purpose.key_file());
        let retired = self.purpose.retired_key_file();
        if let Some(signer) = &self.signer {
            if read_key(top, &retired)?.is_some_and(|old| old.public_key_raw() != signer.key.public_key_raw())
            {
                return Err(Failure::new(format_args!(
                    "{} is left from an earlier --new-ca",
                    shown(&top.file(&retired))
                ))
                .next("delete it, if nothing needs that CA any more"));
            }
            top.rename(key_file, &retired)?;
        }
        // In this order, every state in between can be opened, and the command can be repeated.
        let key = tls::generate_key().map_err(Failure::new)?;
        top.update(file, &(self.trusted() + &self_signed(self.purpose, &key)?), Access::Public)?;
        top.create_if_missing(key_file, Access::Private, || Ok(key.serialize_pem()))?;
        Authority::open(top, self.purpose, false)
    }

    /// The same, trusting only the signing certificate and those above it. Writes nothing.
    pub fn without_predecessors(self) -> Result<Authority, Failure> {
        let Some(signer) = &self.signer else {
            let (file, key_file) = (self.purpose.certificate_file(), self.purpose.key_file());
            return Err(Failure::new(format_args!(
                "without {key_file}, it is unknown which CA is the new one"
            ))
            .next(format_args!("delete the old certificate in {file}, and run `althing init`")));
        };
        Ok(Authority { certificates: self.lineage(signer).cloned().collect(), ..self })
    }

    /// Whether trusting these certificates also admits those from `clients`, or from other CAs below a common root.
    pub fn admits_others(&self, clients: &Authority) -> bool {
        let has_issued = |ours: &Trusted, it: &Trusted| it.issuer != it.subject && it.issuer == ours.subject;
        self.certificates.iter().any(|ours| {
            clients.certificates.iter().any(|it| it.public_key == ours.public_key || has_issued(ours, it))
                || self.certificates.iter().any(|it| has_issued(ours, it))
        })
    }

    /// When the signing certificate or one above it expires. `None` without the CA's key.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.lineage(self.signer.as_ref()?).map(|it| it.expires_at).min()
    }

    /// In PEM. `None` without the CA's key.
    pub fn signing_certificate(&self) -> Option<&str> {
        self.signer.as_ref().map(|signer| signer.certificate.pem.as_str())
    }

    /// The trusted certificates, without whatever else their file holds.
    pub fn trusted(&self) -> String {
        self.certificates.iter().map(|it| it.pem.as_str()).collect()
    }

    /// A certificate, followed by the intermediate ones. `None` without the CA's key.
    pub fn sign(&self, params: &CertificateParams, key: &KeyPair) -> Result<Option<String>, Failure> {
        let Some(signer) = &self.signer else { return Ok(None) };
        let as_issuer = signer.certificate.as_issuer.as_ref().ok_or_else(|| {
            let key_file = self.purpose.key_file();
            Failure::new(format_args!(
                "the name of the CA of {key_file} repeats an attribute, or has an unusual encoding"
            ))
            .next(format_args!("move {key_file} away, and sign the requests that `althing init` then writes"))
        })?;
        let signed =
            params.signed_by(key, &Issuer::from_params(as_issuer, &signer.key)).map_err(Failure::new)?;
        let intermediates = self.lineage(signer).filter(|it| it.issuer != it.subject);
        Ok(Some(intermediates.fold(signed.pem(), |chain, it| chain + &it.pem)))
    }

    /// The signing certificate, its issuer, and so on.
    fn lineage<'a>(&'a self, signer: &'a Signer) -> impl Iterator<Item = &'a Trusted> {
        let issuer = |child: &&'a Trusted| {
            self.certificates.iter().find(|it| child.issuer != child.subject && it.subject == child.issuer)
        };
        // CAs that have signed each other make a cycle.
        std::iter::successors(Some(&signer.certificate), issuer).take(self.certificates.len())
    }
}

/// The parameters that all certificates share.
pub fn params(common_name: &str, valid_for: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = (SystemTime::now() - CLOCK_SKEW).into();
    params.not_after = (SystemTime::now() + valid_for).into();
    params
}

/// The default follows from the key, and so would be the same after a renewal.
pub fn serial_number() -> Option<SerialNumber> {
    Some(SerialNumber::from_slice(&rand::random::<[u8; 16]>()))
}

/// Reads a key, which is created if it is missing.
pub fn create_key(directory: &mut Directory, name: &str) -> Result<KeyPair, Failure> {
    let generate = || tls::generate_key().map(|key| key.serialize_pem()).map_err(Failure::new);
    directory.create_if_missing(name, Access::Private, generate)?;
    read_key(directory, name)?.ok_or_else(|| lost(&directory.file(name)))
}

/// The parsers' messages are left out, because they may quote the key.
fn read_key(directory: &Directory, name: &str) -> Result<Option<KeyPair>, Failure> {
    let Some(text) = directory.read(name)? else { return Ok(None) };
    let der = PrivateKeyDer::from_pem_slice(tls::clean_pem(text.as_bytes()).as_bytes()).ok();
    der.and_then(|der| KeyPair::try_from(&der).ok()).map(Some).ok_or_else(|| {
        let path = shown(&directory.file(name));
        Failure::new(format_args!("{path} is not an RSA, ECDSA or Ed25519 key in PEM, without a passphrase"))
    })
}

/// Each CA has a unique subject name, which distinguishes an old CA from its replacement.
fn self_signed(purpose: Purpose, key: &KeyPair) -> Result<String, Failure> {
    let name = format!("Althing {} CA {:08x}", purpose.identity(), rand::random::<u32>());
    let mut params = params(&name, VALID_DAYS * DAY);
    params.serial_number = serial_number();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params.self_signed(key).map_err(Failure::new)?.pem())
}

/// `None` if there is no certificate, or a damaged one.
fn parse(text: &str) -> Option<Vec<Trusted>> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----\n";
    const END: &str = "-----END CERTIFICATE-----\n";
    let trusted = |rest: &str| {
        let pem = format!("{BEGIN}{}{END}", rest.split_once(END)?.0);
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        Some(Trusted {
            subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().as_raw().to_vec(),
            public_key: certificate.public_key().subject_public_key.data.to_vec(),
            expires_at: tls::expires_at(&der)?,
            as_issuer: as_issuer(&certificate),
            pem,
        })
    };
    let all: Vec<_> =
        tls::clean_pem(text.as_bytes()).split(BEGIN).skip(1).map(trusted).collect::<Option<_>>()?;
    (!all.is_empty()).then_some(all)
}

fn as_issuer(certificate: &X509Certificate<'_>) -> Option<CertificateParams> {
    let mut params = CertificateParams::default();
    params.distinguished_name = name(certificate.subject())?;
    for extension in certificate.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
        }
    }
    Some(params)
}

/// Verifiers compare names by their bytes, so each attribute keeps its encoding.
fn name(subject: &X509Name<'_>) -> Option<DistinguishedName> {
    let mut name = DistinguishedName::new();
    for attribute in subject.iter_attributes() {
        let text = attribute.as_str().ok()?;
        let value = match attribute.attr_value().header.tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().ok()?),
            _ => return None,
        };
        name.push(DnType::from_oid(&attribute.attr_type().iter()?.collect::<Vec<_>>()), value);
    }
    let count = subject.iter_attributes().count();
    (name.iter().count() == count && subject.iter().count() == count).then_some(name)
}
