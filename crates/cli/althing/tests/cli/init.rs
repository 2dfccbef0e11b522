//! `althing init`: the files that it writes, and those that it refuses to touch.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use tls::rustls::pki_types::CertificateDer;
use tls::rustls::pki_types::pem::PemObject;

use crate::process::{althing, failure_of, free_port, serve, stdout_of};

const PASSWORD: &str = "first password";

type Ca = CertifiedIssuer<'static, KeyPair>;

/// An administrator's directory.
struct Admin(TempDir);

impl Admin {
    /// With a password whose hash is quick to verify.
    fn new() -> Admin {
        let admin = Admin(tempfile::tempdir().unwrap());
        fs::write(admin.file("root.password"), format!("{PASSWORD}\n")).unwrap();
        fs::write(admin.file("root.hash"), bcrypt::hash(PASSWORD, 4).unwrap()).unwrap();
        admin
    }

    fn file(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap()
    }

    fn init(&self, words: &str) -> String {
        stdout_of(
            &[&["init", "--dir", &self.file("")], &words.split_whitespace().collect::<Vec<_>>()[..]].concat(),
        )
    }

    fn refusal(&self, words: &str) -> String {
        failure_of(
            &[&["init", "--dir", &self.file("")], &words.split_whitespace().collect::<Vec<_>>()[..]].concat(),
        )
    }

    /// The first one in the file.
    fn certificate(&self, name: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.file(name)).unwrap()
    }

    /// Writes a CA of the operator's own, which lasts for two days.
    fn make_ca(&self, name: &str, issuer: Option<&Ca>) -> Ca {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = (SystemTime::now() + Duration::from_secs(2 * 86_400)).into();
        fs::write(self.file(&format!("{name}.key")), key.serialize_pem()).unwrap();
        let ca = match issuer {
            Some(issuer) => Ca::signed_by(params, key, issuer).unwrap(),
            None => Ca::self_signed(params, key).unwrap(),
        };
        fs::write(self.file(&format!("{name}.pem")), ca.pem()).unwrap();
        ca
    }

    fn keys(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = files_below(self.0.path());
        files.retain(|path, _| path.extension().is_some_and(|ending| ending == "key"));
        files
    }
}

/// Every file and its contents.
fn files_below(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = |path: PathBuf| {
        if path.is_dir() { files_below(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() }
    };
    paths.flat_map(files).collect()
}

#[test]
fn secrets_are_private_and_no_member_gets_a_cas_key_or_the_password() {
    let admin = Admin(tempfile::tempdir().unwrap());
    let printed = admin.init("n1=10.0.0.1@a n2=db.example.com n3=fd00::3 --services redis");
    assert!(printed.ends_with("n1: created\nn2: created\nn3: created\n"), "{printed}");
    let password = admin.read("root.password");
    assert!(bcrypt::verify(password.trim(), admin.read("n3/althing/root.hash").trim()).unwrap());
    let secrets = [admin.read("ca.key"), admin.read("peer-ca.key"), password.trim().to_owned()];
    for (path, bytes) in files_below(admin.0.path()) {
        let is_public =
            path.ends_with("deploy") || path.extension().is_some_and(|it| it == "pem" || it == "yaml");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077 != 0, is_public, "{path:?}");
        let has_secret = secrets.iter().any(|secret| String::from_utf8_lossy(&bytes).contains(secret));
        assert!(!has_secret || path.parent() == Some(admin.0.path()) && !is_public, "{path:?}");
    }
    let cluster = "initial-cluster: n1=https://10.0.0.1:2380,n2=https://db.example.com:2380,n3=https://[fd00::3]:2380\n";
    assert!(
        admin.read("n1/althing.yaml").contains(&format!("zone: a\n{cluster}initial-cluster-state: new\n"))
    );
    assert!(admin.read("n2/althing.yaml").contains("redis=tls://0.0.0.0:6379"));
}

#[test]
fn a_member_is_added_and_certificates_are_renewed_with_the_same_keys() {
    let admin = Admin::new();
    admin.init("n1=10.0.0.1");
    let keys = admin.keys();
    assert_eq!(admin.init("n1=10.0.0.1"), "n1: unchanged\n");
    assert_eq!(admin.init("--renew"), "n1: changed member.pem, peer.pem\n");
    assert_eq!(admin.init("--add n1=10.0.0.9"), "n1: changed althing.yaml, member.pem, peer.pem\n");
    assert_eq!(admin.keys(), keys);
    assert_eq!(admin.init("--add n2=10.0.0.2"), "n1: changed althing.yaml\nn2: created\n");
    assert!(admin.read("n2/althing.yaml").contains("initial-cluster-state: existing"));
    assert_eq!(admin.read("n2/althing/data.key"), admin.read("n1/althing/data.key"));
}

#[test]
fn refusals_write_nothing_and_a_lost_key_is_not_replaced() {
    let admin = Admin::new();
    admin.init("n1=10.0.0.1");
    let refuses = |words: &str, reason: &str| {
        let before = files_below(admin.0.path());
        let why = admin.refusal(words);
        assert!(why.contains(reason) && files_below(admin.0.path()) == before, "{words}: {why}");
    };
    refuses("n2=10.0.0.2", "lists other members");
    refuses("--add n2=10.0.0.2@-", "zone");
    refuses("--set backup-continuous=true", "needs a destination");
    refuses("--set name=x", "follows from the list of members");
    refuses("--set data_dir=x", "did you mean data-dir?");
    fs::copy(admin.file("gossip.key"), admin.file("data.key")).unwrap();
    refuses("", "has a key that");
    fs::remove_file(admin.file("data.key")).unwrap();
    refuses("--renew", "data.key is missing");
    fs::remove_file(admin.file("member.yaml")).unwrap();
    refuses("--renew", "member.yaml is missing");
}

#[test]
fn a_removed_port_is_named() {
    let admin = Admin::new();
    admin.init("n1=10.0.0.1 --services redis");
    let output = althing(&["init", "--dir", &admin.file(""), "--services", "memcached"]).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stderr),
        "warning: removed from n1: listen: redis=tls://10.0.0.1:6379\n"
    );
}

#[test]
fn an_added_member_is_an_allowed_peer_and_has_keys_on_p256() {
    let admin = Admin::new();
    admin.init("n1=10.0.0.1 --set peer-cert-allowed-cn=n1");
    admin.init("--add n2=10.0.0.2");
    assert!(admin.read("n1/althing.yaml").contains("peer-cert-allowed-cn: n1,n2\n"));
    for file in ["ca.key", "peer-ca.key", "n2/althing/member.key", "n2/althing/peer.key"] {
        assert_eq!(KeyPair::from_pem(&admin.read(file)).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

#[test]
fn the_old_ca_is_dropped_only_after_every_certificate_is_renewed() {
    let admin = Admin::new();
    admin.init("n1=10.0.0.1");
    let (old, old_key) = (admin.read("peer-ca.pem"), admin.read("peer-ca.key"));
    assert!(admin.init("--new-ca peer-ca").ends_with("n1: changed peer-ca.pem\n"));
    assert!(admin.read("n1/althing/peer-ca.pem").starts_with(&old));
    assert_eq!(admin.init("--new-ca peer-ca"), "peer-ca.pem: has a new CA already\nn1: unchanged\n");
    assert!(admin.refusal("--drop-old-ca peer-ca").contains("n1 still needs the old CA"));
    admin.init("--renew");
    assert!(admin.init("--drop-old-ca peer-ca").ends_with("n1: changed peer-ca.pem\n"));
    assert!(!admin.read("n1/althing/peer-ca.pem").contains(&old));
    assert!(admin.refusal("--new-ca peer-ca").contains("left from an earlier --new-ca"));
    assert_eq!(admin.read("old-peer-ca.key"), old_key);
}

#[test]
fn an_interrupted_replacement_of_both_cas_can_be_repeated() {
    let admin = Admin::new();
    admin.init("n1=10.0.0.1");
    admin.init("--new-ca ca");
    fs::hard_link(admin.file("peer-ca.key"), admin.file("old-peer-ca.key")).unwrap();
    let printed = admin.init("--new-ca ca,peer-ca");
    assert!(printed.starts_with("ca.pem: has a new CA already\npeer-ca.pem: added a new CA\n"), "{printed}");
    admin.init("--renew");
    admin.init("--drop-old-ca ca,peer-ca");
}

#[test]
fn a_certificate_has_the_advertised_hosts_and_keeps_its_names_while_the_address_stays() {
    let admin = Admin::new();
    let has =
        |name: &[u8]| admin.certificate("n1/althing/member.pem").windows(name.len()).any(|it| it == name);
    admin.init("n1=10.0.0.1");
    admin.init("--set advertise-client-urls=https://lb.example:2379");
    admin.init("--renew --set advertise-client-urls=https://$address:2379");
    assert!(has(b"lb.example") && has(&[10, 0, 0, 1]));
    admin.init("--add n1=10.0.0.9");
    assert!(has(&[10, 0, 0, 9]) && !has(b"lb.example") && !has(&[10, 0, 0, 1]));
}

#[test]
fn further_names_are_in_every_certificate_for_clients_also_of_a_later_member() {
    let admin = Admin::new();
    let has = |file: &str, name: &[u8]| admin.certificate(file).windows(name.len()).any(|it| it == name);
    admin.init("n1=10.0.0.1 --cert-name LB.example");
    assert_eq!(admin.init("--cert-name 10.0.0.100 --cert-name fd00::1").trim(), "n1: changed member.pem");
    admin.init("--add n2=10.0.0.2");
    for name in [&b"lb.example"[..], &[10, 0, 0, 100]] {
        assert!(has("n1/althing/member.pem", name) && has("n2/althing/member.pem", name));
        assert!(!has("n2/althing/peer.pem", name));
    }
    assert!(!admin.read("n1/althing.yaml").contains("lb.example"), "it is not advertised");
}

#[test]
fn no_certificate_outlives_its_ca() {
    let admin = Admin::new();
    admin.make_ca("ca", None);
    admin.init("n1=10.0.0.1");
    let end = |file| tls::expires_at(&admin.certificate(file)).unwrap();
    assert_eq!(end("n1/althing/member.pem"), end("ca.pem"));
}

#[test]
fn members_trust_no_ca_that_vouches_for_others_unless_they_check_names() {
    let admin = Admin::new();
    admin.make_ca("peer-ca", Some(&admin.make_ca("top", None)));
    let own = admin.read("peer-ca.pem");
    fs::write(admin.file("peer-ca.pem"), own.clone() + &admin.read("top.pem")).unwrap();
    assert!(admin.refusal("n1=10.0.0.1").contains("pose as members"));
    fs::write(admin.file("peer-ca.pem"), own).unwrap();
    admin.init("n1=10.0.0.1");

    for ending in ["pem", "key"] {
        fs::copy(admin.file(&format!("ca.{ending}")), admin.file(&format!("peer-ca.{ending}"))).unwrap();
    }
    assert!(admin.refusal("").contains("pose as members"));
    admin.init("--set peer-cert-allowed-cn=n1");
}

#[test]
fn a_shell_reads_the_password_as_init_does() {
    let admin = Admin::new();
    fs::write(admin.file("root.password"), format!("\u{feff}{PASSWORD}\r\n")).unwrap();
    admin.init("n1=10.0.0.1");
    assert_eq!(admin.read("root.password"), format!("{PASSWORD}\n"));
    assert!(bcrypt::verify(PASSWORD, admin.read("root.hash").trim()).unwrap());
}

#[test]
fn a_ca_without_its_key_gets_requests_and_with_it_signs() {
    let (other, admin) = (Admin::new(), Admin::new());
    other.init("x=10.0.0.9");
    fs::copy(other.file("ca.pem"), admin.file("ca.pem")).unwrap();
    assert!(admin.refusal("n1=10.0.0.1").contains("n1-member.csr, for"));
    assert!(admin.read("n1-member.csr").starts_with("-----BEGIN CERTIFICATE REQUEST-----"));
    fs::copy(other.file("peer-ca.key"), admin.file("ca.key")).unwrap();
    assert!(admin.refusal("").contains("ca.key is not the key of a certificate"));
    fs::copy(other.file("ca.key"), admin.file("ca.key")).unwrap();
    assert_eq!(admin.init(""), "n1: changed member.pem\n");
}

#[test]
fn a_member_starts_from_its_files_with_tls_authentication_and_encryption() {
    let (admin, client, peer) = (Admin::new(), free_port(), free_port());
    admin.init(&format!(
        "n1=127.0.0.1 --set listen-metrics-urls= --set heartbeat-interval=20 --set election-timeout=200 \
         --set listen-client-urls=https://$listen:{client} --set advertise-client-urls=https://$address:{client} \
         --set listen-peer-urls=https://$listen:{peer} --set initial-advertise-peer-urls=https://$address:{peer}"
    ));
    let moved = admin
        .read("n1/althing.yaml")
        .replace("/etc/", &admin.file("n1/"))
        .replace("/var/lib/", &admin.file(""));
    let file = admin.file("moved.yaml");
    fs::write(&file, moved).unwrap();
    assert_eq!(stdout_of(&["serve", "--check", "--config-file", &file]), "n1: the configuration is valid\n");
    let _member = serve(althing(&["serve", "--config-file", &file]));

    let shell = |script: &str| {
        let arguments =
            ["-c", &format!(". \"$1\" && {script}"), env!("CARGO_BIN_EXE_althing"), &admin.file("admin.env")];
        crate::process::command("sh").args(arguments).output().unwrap()
    };
    // On a busy machine, checking the password can take longer than the default time-out.
    let put = shell("\"$0\" put a 1 --command-timeout 60s --dial-timeout 60s");
    assert_eq!(put.stdout, b"ok, revision 2\n", "{put:?}");
    let anonymous = shell("unset ALTHING_USER ALTHING_PASSWORD; \"$0\" get a");
    assert!(!anonymous.status.success() && anonymous.stdout.is_empty());
    let keyless = failure_of(&[
        "serve",
        "--check",
        "--config-file",
        &file,
        "--encryption-key-file",
        &admin.file("gossip.key"),
    ]);
    assert!(keyless.contains("is encrypted with key"), "{keyless}");
}
