//! `althing serve --check`.

use std::fs;
use std::net::TcpListener;

use crate::process::{Server, althing, text};

#[test]
fn it_names_what_a_start_would_refuse_and_neither_creates_nor_binds_anything() {
    let (directory, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let urls = format!("--listen-client-urls=https://{}", taken.local_addr().unwrap());
    let usual =
        ["serve", "--check", &urls, "--auto-tls", "--log-outputs=log", "--restore-from=.", "--backup-to=b"];
    for (flags, expected) in [
        ("", "default: the configuration is valid"),
        ("--election-timeout=1", "less than 5 times"),
        ("--log-format=xml", "--log-format is"),
        ("--log-outputs=none/log", "--log-outputs: cannot write"),
        ("--cert-file=none --key-file=none", "cannot read none"),
        ("--initial-root-hash-file=/dev/null", "not a bcrypt hash"),
        ("--listen=gossip=0.0.0.0:8301", "needs --gossip-key-file"),
        ("--restore-at=soon", "--restore-at"),
        ("--restore-from=none", "--restore-from: cannot read none"),
        (
            "--listen=redis=127.0.0.1:7 --listen-metrics-urls=http://0.0.0.0:7",
            "0.0.0.0:7 includes 127.0.0.1:7",
        ),
        ("--listen-metrics-urls=unix://none/socket", "cannot write to none"),
        ("--backup-to=ftp://b", "neither a directory nor"),
        ("--data-dir=/dev/null/data", "is not a directory"),
        ("--trace-memory=1", "--trace-memory"),
    ] {
        let output = althing(&usual).args(flags.split_whitespace()).current_dir(&directory).output().unwrap();
        let printed = text(&[output.stdout, output.stderr].concat());
        assert!(
            printed.contains(expected) && output.status.success() == flags.is_empty(),
            "{flags}: {printed}"
        );
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0, "{flags}");
    }
}

#[test]
fn no_file_can_ask_for_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "check: true\nheartbeat-interval: 20\nelection-timeout: 200").unwrap();
    let server = Server::start_with(&[&format!("--config-file={}", file.path().display())]);
    assert!(server.process.said().contains("the unknown key check"));
    assert!(config::flags::find("check").is_none(), "a flag of the table is a variable too");
}
