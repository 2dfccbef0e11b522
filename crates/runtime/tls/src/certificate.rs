//! A parsed certificate: the fields that verification needs, and signature checks with its key.

use std::collections::BTreeSet;

use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::asn1_rs::{Any, Oid};
use x509_parser::oid_registry as oid;
use x509_parser::prelude::{
    FromDer, GeneralName, GeneralSubtree, ParsedExtension, Validity, X509Certificate, X509Extension,
    X509Version,
};
use x509_parser::public_key::PublicKey;

use crate::constraints::{Constraints, Name};
use crate::refusal::{Cause, Refusal};

/// Longer subjects are cut in messages: a stranger chooses them.
const SUBJECT_CHARS_MAX: usize = 200;

/// The cryptographic library verifies no signature of a shorter key.
const RSA_BITS_MIN: usize = 2048;

/// Extensions that verification enforces. One of them that cannot be parsed makes the certificate malformed.
const ENFORCED: [Oid<'static>; 5] = [
    oid::OID_X509_EXT_BASIC_CONSTRAINTS,
    oid::OID_X509_EXT_KEY_USAGE,
    oid::OID_X509_EXT_EXTENDED_KEY_USAGE,
    oid::OID_X509_EXT_SUBJECT_ALT_NAME,
    oid::OID_X509_EXT_NAME_CONSTRAINTS,
];

/// Extensions that restrict nothing here, so they may be marked critical.
const INFORMATIVE: [Oid<'static>; 5] = [
    oid::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
    oid::OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
    oid::OID_X509_EXT_CERTIFICATE_POLICIES,
    oid::OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
    oid::OID_PKIX_AUTHORITY_INFO_ACCESS,
];

/// An X.509 certificate of version 1, 2 or 3. Parsing it says nothing about whether it is trusted.
#[derive(Debug)]
pub(crate) struct Certificate {
    pub(crate) der: Vec<u8>,
    /// The subject as text, for messages.
    pub(crate) label: String,
    /// The distinguished names in DER; they are compared byte for byte, as in Go.
    pub(crate) subject: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    pub(crate) serial: Vec<u8>,
    pub(crate) validity: Validity,
    pub(crate) is_version_3: bool,
    pub(crate) extensions: Extensions,
    pub(crate) key: Key,
    /// The part that the issuer signed (`tbsCertificate`).
    signed: Vec<u8>,
    signature_algorithm: Vec<u8>,
    signature: Vec<u8>,
}

/// What the extensions say. The default is what holds for a certificate that has none.
#[derive(Debug, Default)]
pub(crate) struct Extensions {
    pub(crate) is_ca: bool,
    /// How many intermediate CAs may stand below this one.
    pub(crate) path_len_max: Option<u32>,
    pub(crate) forbids_certificate_signing: bool,
    pub(crate) forbids_server_auth: bool,
    pub(crate) forbids_client_auth: bool,
    /// The subject alternative names.
    pub(crate) names: Vec<Name>,
    pub(crate) constraints: Constraints,
    /// The OID of a critical extension that verification does not understand.
    pub(crate) unsupported_critical: Option<String>,
}

/// A certificate's public key.
#[derive(Debug)]
pub(crate) struct Key {
    /// The whole `SubjectPublicKeyInfo`.
    pub(crate) der: Vec<u8>,
    algorithm: Vec<u8>,
    bytes: Vec<u8>,
    rsa_bits: Option<usize>,
}

impl Certificate {
    /// Parses exactly one certificate.
    pub(crate) fn parse(der: &[u8]) -> Result<Certificate, Refusal> {
        let unreadable =
            || Refusal { subject: String::new(), cause: Cause::Malformed("it is not X.509 in DER") };
        let Ok(([], parsed)) = X509Certificate::from_der(der) else { return Err(unreadable()) };
        let label: String = parsed.subject().to_string().chars().take(SUBJECT_CHARS_MAX).collect();
        let malformed = |what| Refusal { subject: label.clone(), cause: Cause::Malformed(what) };
        let Some(&[_, signature_algorithm, _]) = elements(der).as_deref() else { return Err(unreadable()) };
        if parsed.signature_algorithm != parsed.signature {
            return Err(malformed("it names two different signature algorithms"));
        }
        let is_version_3 = match parsed.version() {
            X509Version::V3 => true,
            X509Version::V1 | X509Version::V2 if parsed.extensions().is_empty() => false,
            _ => return Err(malformed("its version is unknown, or allows no extensions")),
        };
        Ok(Certificate {
            der: der.to_vec(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            serial: parsed.serial.to_bytes_be(),
            validity: parsed.validity().clone(),
            is_version_3,
            extensions: Extensions::read(parsed.extensions()).map_err(malformed)?,
            key: Key::read(&parsed).ok_or_else(unreadable)?,
            signed: parsed.tbs_certificate.as_ref().to_vec(),
            signature_algorithm: signature_algorithm.to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            label,
        })
    }

    /// Checks that the key of `issuer` made this certificate's signature.
    pub(crate) fn check_signed_by(
        &self,
        issuer: &Certificate,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Refusal> {
        let named: Vec<_> = algorithms
            .iter()
            .copied()
            .filter(|algorithm| *algorithm.signature_alg_id() == *self.signature_algorithm)
            .collect();
        if named.is_empty() {
            return Err(self.refused(Cause::SignatureAlgorithm));
        }
        if issuer.key.verifies(&named, &self.signed, &self.signature) {
            return Ok(());
        }
        issuer.check_key_size()?;
        Err(self.refused(Cause::Signature { issuer: issuer.label.clone() }))
    }

    /// Refuses a key that no signature check would accept, so that the message can say why.
    pub(crate) fn check_key_size(&self) -> Result<(), Refusal> {
        match self.key.rsa_bits {
            Some(bits) if bits < RSA_BITS_MIN => {
                Err(self.refused(Cause::ShortKey { bits, min: RSA_BITS_MIN }))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn refused(&self, cause: Cause) -> Refusal {
        Refusal { subject: self.label.clone(), cause }
    }
}

impl Key {
    fn read(certificate: &X509Certificate<'_>) -> Option<Key> {
        let info = certificate.public_key();
        let &[algorithm, _] = &elements(info.raw)?[..] else { return None };
        let rsa_bits = match info.parsed() {
            Ok(PublicKey::RSA(key)) => Some(8 * key.modulus.iter().skip_while(|&&byte| byte == 0).count()),
            _ => None,
        };
        let bytes = info.subject_public_key.data.to_vec();
        Some(Key { der: info.raw.to_vec(), algorithm: algorithm.to_vec(), bytes, rsa_bits })
    }

    /// Whether this key signed `message`, by the one of `algorithms` that is for keys of its type.
    pub(crate) fn verifies(
        &self,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let algorithm = algorithms.iter().find(|algorithm| *algorithm.public_key_alg_id() == *self.algorithm);
        algorithm.is_some_and(|algorithm| algorithm.verify_signature(&self.bytes, message, signature).is_ok())
    }
}

impl Extensions {
    fn read(all: &[X509Extension<'_>]) -> Result<Extensions, &'static str> {
        let mut extensions = Extensions::default();
        let mut seen = BTreeSet::new();
        for extension in all {
            if !seen.insert(extension.oid.as_bytes()) {
                return Err("it has the same extension twice");
            }
            let is_understood = extensions.add(extension)?;
            if extension.critical && !is_understood {
                extensions.unsupported_critical = Some(extension.oid.to_id_string());
            }
        }
        Ok(extensions)
    }

    /// Notes what one extension says, and returns whether all of it was understood.
    fn add(&mut self, extension: &X509Extension<'_>) -> Result<bool, &'static str> {
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(basic) => {
                (self.is_ca, self.path_len_max) = (basic.ca, basic.path_len_constraint);
            }
            ParsedExtension::KeyUsage(usage) => self.forbids_certificate_signing = !usage.key_cert_sign(),
            ParsedExtension::ExtendedKeyUsage(usage) => {
                self.forbids_server_auth = !(usage.any || usage.server_auth);
                self.forbids_client_auth = !(usage.any || usage.client_auth);
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                self.names = read_names(&names.general_names)?;
                return Ok(!self.names.is_empty());
            }
            ParsedExtension::NameConstraints(constraints) => {
                let lists = [&constraints.permitted_subtrees, &constraints.excluded_subtrees];
                // The parser leaves out a list that it cannot read, which would lift that constraint.
                if elements(extension.value).map(|lists| lists.len())
                    != Some(lists.into_iter().flatten().count())
                {
                    return Err("its name constraints cannot be parsed");
                }
                let read = |list: &Option<Vec<GeneralSubtree<'_>>>| {
                    read_names(list.iter().flatten().map(|subtree| &subtree.base))
                };
                let (permitted, excluded) = (read(lists[0])?, read(lists[1])?);
                let is_whole =
                    permitted.len() + excluded.len() == lists.into_iter().flatten().flatten().count();
                self.constraints = Constraints::new(permitted, excluded)?;
                return Ok(is_whole);
            }
            _ if ENFORCED.contains(&extension.oid) => return Err("one of its extensions cannot be parsed"),
            _ => return Ok(INFORMATIVE.contains(&extension.oid)),
        }
        Ok(true)
    }
}

/// Returns the names of the four types that Go knows, and leaves out the others.
fn read_names<'a>(names: impl IntoIterator<Item = &'a GeneralName<'a>>) -> Result<Vec<Name>, &'static str> {
    let read = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(host) => Some(Ok(Name::Dns(host.to_ascii_lowercase()))),
        GeneralName::IPAddress(bytes) => Some(Ok(Name::Ip(bytes.to_vec()))),
        GeneralName::RFC822Name(mailbox) => Some(Ok(Name::Email(mailbox.to_owned()))),
        GeneralName::URI(uri) => Some(Ok(Name::Uri(uri.to_ascii_lowercase()))),
        GeneralName::Invalid(tag, _) if matches!(tag.0, 1 | 2 | 6) => {
            Some(Err("one of its names is not text"))
        }
        _ => None,
    };
    names.into_iter().filter_map(read).collect()
}

/// Returns the contents of each element of a DER sequence.
fn elements(sequence: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = Any::from_der(sequence).ok()?.1.data;
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (after, element) = Any::from_der(rest).ok()?;
        elements.push(element.data);
        rest = after;
    }
    Some(elements)
}
