//! A member's certificate: kept while it works, and otherwise issued or requested for the key that the member has.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};
use report::failure::Failure;
use report::output;
use tls::rustls::pki_types::pem::PemObject;
use tls::rustls::pki_types::{CertificateDer, ServerName};
use tls::rustls::{ClientConnection, Connection, ServerConnection};
use tls::{Options, Tls};
use types::with_sources;
use x509_parser::prelude::GeneralName;

use crate::authority::{self, Authority, DAY, Purpose};
use crate::files::{Access, Directory};
use crate::roster::Member;

const VALID_DAYS: u32 = 365;

/// One of a member's two certificates.
pub struct Identity<'a> {
    pub member: &'a Member,
    pub authority: &'a Authority,
    /// The hosts in the member's advertised client or peer URLs, and the names of `--cert-name`. The certificate must be valid for each.
    pub hosts: Vec<String>,
}

pub enum Issued {
    Valid,
    /// The CA's key is elsewhere. `why` says why `certificate` has to be replaced.
    Requested {
        request: String,
        certificate: PathBuf,
        why: String,
    },
}

impl Identity<'_> {
    /// Gives the member a key if it has none, and a certificate if it `renews` or has none that works.
    pub fn prepare(&self, credentials: &mut Directory, renews: bool) -> Result<Issued, Failure> {
        let (file, key) = (self.file("pem"), authority::create_key(credentials, &self.file("key"))?);
        let why = match self.verify(credentials) {
            _ if !credentials.file(&file).exists() => "new".to_owned(),
            Err(failure) => failure.what().to_owned(),
            Ok(()) if renews => "to renew it".to_owned(),
            Ok(()) => return Ok(Issued::Valid),
        };
        let requested = self.params(&credentials.read(&file)?.unwrap_or_default())?;
        let mut params = requested.clone();
        params.serial_number = authority::serial_number();
        params.is_ca = IsCa::ExplicitNoCa;
        // Members know only their own certificate's date, and `doctor` reports that.
        let early_end = self.authority.expires_at().filter(|end| *end < SystemTime::from(params.not_after));
        params.not_after = early_end.map_or(params.not_after, Into::into);
        params.use_authority_key_identifier_extension = true;
        let Some(issued) = self.authority.sign(&params, &key)? else {
            let request =
                requested.serialize_request(&key).and_then(|request| request.pem()).map_err(Failure::new)?;
            return Ok(Issued::Requested { request, certificate: credentials.file(&file), why });
        };
        self.verify_file(credentials, credentials.scratch(&issued)?.path()).map_err(|failure| {
            let (ca, name) = (self.authority.purpose.certificate_file(), &self.member.name);
            Failure::new(format_args!(
                "the CA in {ca} cannot issue a certificate for {name}: {}",
                failure.what()
            ))
        })?;
        credentials.update(&file, &issued, Access::Public)?;
        if early_end.is_some() {
            let (name, date) = (&self.member.name, params.not_after.date());
            output::warning(format_args!("{file} of {name} is valid only until {date}, when its CA expires"));
        }
        Ok(Issued::Valid)
    }

    /// Verifies the member's certificate against the CA, for the member's address and the hosts that it advertises.
    pub fn verify(&self, credentials: &Directory) -> Result<(), Failure> {
        self.verify_file(credentials, &credentials.file(&self.file("pem")))
    }

    fn verify_file(&self, credentials: &Directory, certificate: &Path) -> Result<(), Failure> {
        let trusted = credentials.scratch(&self.authority.trusted())?;
        let options = Options {
            cert_file: Some(certificate.to_owned()),
            key_file: Some(credentials.file(&self.file("key"))),
            trusted_ca_file: Some(trusted.path().to_owned()),
            // A member presents its peer certificate when it dials, too.
            requires_certificate: self.authority.purpose == Purpose::Peers,
            ..Options::default()
        };
        let mut hosts = std::iter::once(&self.member.address).chain(&self.hosts);
        hosts
            .try_for_each(|host| shake_hands(options.clone(), host))
            .map_err(|error| Failure::new(tls::explain(&*error).unwrap_or_else(|| with_sources(&*error))))
    }

    /// The names of the `present` certificate stay, unless it is for another address.
    fn params(&self, present: &str) -> Result<CertificateParams, Failure> {
        let Member { name, address, .. } = self.member;
        let kept = hosts_of(present).filter(|kept| kept.iter().any(|host| is_same_host(host, address)));
        let mut hosts: Vec<String> = Vec::new();
        for host in [name, address].into_iter().chain(&self.hosts).chain(kept.iter().flatten()) {
            if !hosts.iter().any(|listed| is_same_host(listed, host)) {
                hosts.push(host.clone());
            }
        }
        let mut params = authority::params(&self.member.name, VALID_DAYS * DAY);
        params.subject_alt_names = CertificateParams::new(hosts).map_err(Failure::new)?.subject_alt_names;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params)
    }

    fn file(&self, ending: &str) -> String {
        format!("{}.{ending}", self.authority.purpose.identity())
    }
}

/// The DNS names and IP addresses of the first certificate in `pem`.
fn hosts_of(pem: &str) -> Option<Vec<String>> {
    let der = CertificateDer::from_pem_slice(tls::clean_pem(pem.as_bytes()).as_bytes()).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    };
    Some(certificate.subject_alternative_name().ok()??.value.general_names.iter().filter_map(host).collect())
}

fn is_same_host(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other) || one.parse::<IpAddr>().is_ok_and(|ip| other.parse() == Ok(ip))
}

/// A handshake in memory, by the code that members and clients use.
fn shake_hands(options: Options, host: &str) -> Result<(), Box<dyn std::error::Error>> {
    let name = ServerName::try_from(host.to_owned())?;
    let mut receiver = Connection::from(ServerConnection::new(Tls::accepting(options.clone())?.latest())?);
    let mut sender = Connection::from(ClientConnection::new(Tls::dialing(options)?.latest(), name)?);
    while sender.is_handshaking() || receiver.is_handshaking() {
        let mut flight = Vec::new();
        while sender.wants_write() {
            sender.write_tls(&mut flight)?;
        }
        assert!(!flight.is_empty(), "the two sides of a handshake take turns");
        let mut unread = &flight[..];
        while !unread.is_empty() {
            receiver.read_tls(&mut unread)?;
            receiver.process_new_packets()?;
        }
        std::mem::swap(&mut sender, &mut receiver);
    }
    Ok(())
}
