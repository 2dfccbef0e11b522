//! Client certificates that OpenSSL makes, presented to real etcd and to Althing: both must accept and refuse the same ones.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};
use tls::rustls::{ClientConnection, StreamOwned};
use tls::testing::Authority;
use tls::{Options, Tls, Version};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Commands that write a key. The first writes SEC 1 after a block of parameters, the second PKCS #1.
const P256: &str = "ecparam -genkey -name prime256v1";
const RSA: &str = "genrsa -traditional";
const P521: &str = "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:secp521r1";
const ED25519: &str = "genpkey -algorithm ed25519";

const CA: &str = "basicConstraints=critical,CA:TRUE";

/// One certificate. Without extensions, OpenSSL up to 3.1 writes version 1.
struct Case {
    name: &'static str,
    /// An earlier case, or its own name.
    issuer: &'static str,
    key: &'static str,
    extensions: &'static str,
    /// More arguments for `openssl x509`.
    signing: &'static str,
    is_trusted: bool,
    is_accepted: bool,
}

const fn accepted(name: &'static str, issuer: &'static str, extensions: &'static str) -> Case {
    Case { name, issuer, key: P256, extensions, signing: "", is_trusted: false, is_accepted: true }
}

const fn refused(name: &'static str, issuer: &'static str, extensions: &'static str) -> Case {
    Case { is_accepted: false, ..accepted(name, issuer, extensions) }
}

const fn trusted(name: &'static str, extensions: &'static str) -> Case {
    Case { is_trusted: true, ..accepted(name, name, extensions) }
}

const CASES: &[Case] = &[
    Case { key: RSA, ..trusted("root", CA) },
    trusted("old-root", ""),
    trusted("pinned", "basicConstraints=CA:FALSE"),
    accepted("plain", "root", ""),
    accepted("below-old-root", "old-root", ""),
    Case { key: RSA, ..accepted("rsa", "root", "") },
    Case { key: P521, ..accepted("p521", "root", CA) },
    Case { key: ED25519, ..accepted("ed25519", "root", CA) },
    accepted("below-p521", "p521", ""),
    accepted("below-ed25519", "ed25519", ""),
    Case { signing: "-sha512", ..accepted("sha512", "root", "") },
    Case {
        signing: "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest",
        ..accepted("pss", "root", "")
    },
    Case { signing: "-sha1", ..refused("sha1", "root", "") },
    Case { signing: "-set_serial 0x99", ..refused("revoked", "root", CA) },
    refused("below-revoked", "revoked", ""),
    refused("stranger", "stranger", CA),
    refused("below-stranger", "stranger", ""),
    refused("below-plain", "plain", ""),
    refused("below-pinned", "pinned", ""),
    accepted("any-purpose", "root", "extendedKeyUsage=anyExtendedKeyUsage"),
    accepted("odd-key-usage", "root", "keyUsage=critical,keyEncipherment"),
    accepted("critical-policy", "root", "certificatePolicies=critical,1.2.3.4"),
    refused("critical-unknown", "root", "1.2.3.4=critical,ASN1:NULL"),
    refused("for-servers", "root", "basicConstraints=CA:TRUE\nextendedKeyUsage=serverAuth"),
    refused("below-for-servers", "for-servers", "extendedKeyUsage=clientAuth"),
    accepted("may-not-sign", "root", "basicConstraints=CA:TRUE\nkeyUsage=digitalSignature"),
    refused("below-may-not-sign", "may-not-sign", ""),
    accepted("last-ca", "root", "basicConstraints=CA:TRUE,pathlen:0"),
    accepted("below-last-ca", "last-ca", CA),
    refused("too-deep", "below-last-ca", ""),
    accepted(
        "constrained",
        "root",
        "basicConstraints=CA:TRUE\nnameConstraints=critical,permitted;DNS:a.test,excluded;IP:10.0.0.0/255.0.0.0",
    ),
    accepted("inside", "constrained", "subjectAltName=DNS:*.a.test,IP:192.168.0.1,URI:spiffe://b.test/x"),
    refused("outside", "constrained", "subjectAltName=DNS:a.test,DNS:b.test"),
    refused("excluded", "constrained", "subjectAltName=IP:10.1.2.3"),
];

/// Runs the suite.
///
/// # Errors
/// If a server accepts or refuses another certificate than expected.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let dir = scratch.path();
    let authority = Arc::new(Authority::new());
    let mut trusted = fs::OpenOptions::new().append(true).open(authority.certificate_file())?;
    for case in CASES {
        let certificate = issue(dir, case).with_context(|| format!("cannot make {}", case.name))?;
        if case.is_trusted {
            trusted.write_all(&certificate)?;
        }
    }
    let flags = ["--client-crl-file".to_owned(), revoke(dir)?.display().to_string()];
    let ports = free_ports(1 + althing.nodes())?;
    let servers = [
        ("etcd", Cluster::plan_etcd(&tools::etcd()?, &ports[..1])?),
        ("Althing", Cluster::plan_at(althing, &ports[1..])?),
    ];
    for (server, cluster) in servers {
        let cluster = cluster.secured(Some(authority.clone())).with_flags(&flags).started()?;
        for case in CASES {
            for version in [Version::Tls12, Version::Tls13] {
                let is_served = is_served(dir, case, version, cluster.nodes[0].client_port)?;
                let verb = if is_served { "accepts" } else { "refuses" };
                ensure!(
                    is_served == case.is_accepted,
                    "{server} {verb} {} in {version}:\n{}",
                    case.name,
                    cluster.log_tail(0)
                );
            }
        }
    }
    let accepted = CASES.iter().filter(|case| case.is_accepted).count();
    println!("etcd and Althing both accept {accepted} certificates and refuse {}", CASES.len() - accepted);
    Ok(())
}

/// Writes `NAME.key`, and `NAME.pem` with the chain up to the root. Returns the certificate.
fn issue(dir: &Path, case: &Case) -> anyhow::Result<Vec<u8>> {
    let Case { name, issuer, signing, .. } = case;
    fs::write(dir.join(format!("{name}.key")), openssl(dir, case.key)?)?;
    fs::write(dir.join("extensions"), case.extensions)?;
    openssl(dir, &format!("req -new -key {name}.key -subj /CN={name} -out request"))?;
    let extensions = if case.extensions.is_empty() { "" } else { "-extfile extensions" };
    let (signer, above) = match name == issuer {
        true => (format!("-signkey {name}.key"), Vec::new()),
        false => {
            (format!("-CA {issuer}.pem -CAkey {issuer}.key"), fs::read(dir.join(format!("{issuer}.pem")))?)
        }
    };
    let certificate =
        openssl(dir, &format!("x509 -req -in request -days 2 {signer} {extensions} {signing}"))?;
    fs::write(dir.join(format!("{name}.pem")), [&certificate[..], &above].concat())?;
    Ok(certificate)
}

/// Writes a revocation list in DER, for serial number 0x99.
fn revoke(dir: &Path) -> anyhow::Result<PathBuf> {
    fs::write(dir.join("index"), "R\t490101000000Z\t200101000000Z\t99\tunknown\t/CN=revoked\n")?;
    fs::write(dir.join("ca.cnf"), "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n")?;
    openssl(dir, "ca -config ca.cnf -gencrl -crldays 2 -cert root.pem -keyfile root.key -out list.pem")?;
    openssl(dir, "crl -in list.pem -outform der -out list.der")?;
    Ok(dir.join("list.der"))
}

fn openssl(dir: &Path, arguments: &str) -> anyhow::Result<Vec<u8>> {
    let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(dir).output();
    let output = output.context("openssl is needed")?;
    ensure!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

fn is_served(dir: &Path, case: &Case, version: Version, port: u16) -> anyhow::Result<bool> {
    let client = Tls::dialing(Options {
        cert_file: Some(dir.join(format!("{}.pem", case.name))),
        key_file: Some(dir.join(format!("{}.key", case.name))),
        skips_verification: true,
        max_version: Some(version),
        ..Options::default()
    })?;
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    socket.set_nodelay(true)?;
    let mut stream =
        StreamOwned::new(ClientConnection::new(client.latest(), "localhost".try_into()?)?, socket);
    let mut status = [0; 12];
    let exchanged =
        stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").and_then(|()| stream.read_exact(&mut status));
    Ok(exchanged.is_ok() && &status == b"HTTP/1.0 200")
}
