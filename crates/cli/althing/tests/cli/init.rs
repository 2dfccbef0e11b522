//! `althing init`: the files that it writes, and those that it refuses to touch.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::process::{althing, failure_of, free_port, serve, stdout_of};

const PASSWORD: &str = "first password";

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
}

#[test]
fn the_old_ca_is_dropped_only_after_every_certificate_is_renewed() {
    let admin = Admin::new();
    admin.init("n1=10.0.0.1");
    let (old, old_key) = (admin.read("peer-ca.pem"), admin.read("peer-ca.key"));
    assert!(admin.init("--new-ca peer-ca").ends_with("n1: changed peer-ca.pem\n"));
    assert!(admin.read("n1/althing/peer-ca.pem").starts_with(&old));
    assert!(admin.refusal("--new-ca peer-ca").contains("left from an earlier --new-ca"));
    assert!(admin.refusal("--drop-old-ca peer-ca").contains("n1 still needs the old CA"));
    admin.init("--renew");
    assert!(admin.init("--drop-old-ca peer-ca").ends_with("n1: changed peer-ca.pem\n"));
    assert!(!admin.read("n1/althing/peer-ca.pem").contains(&old));
    assert_eq!(admin.read("old-peer-ca.key"), old_key);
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
        std::process::Command::new("sh").args(arguments).output().unwrap()
    };
    assert_eq!(shell("\"$0\" put a 1").stdout, b"ok, revision 2\n");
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
