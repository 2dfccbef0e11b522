//! `althing serve --check`.

use std::fs;
use std::net::TcpListener;

use crate::process::{althing, free_port, run, stdout_of, text, wait_for};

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
fn it_reads_the_variables_of_a_bucket_as_a_start_does() {
    const VALID: &str = "the configuration is valid";
    let directory = tempfile::tempdir().unwrap();
    let usual = [
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ];
    for (name, value, expected) in [
        ("AWS_ACCESS_KEY_ID", "", VALID),
        ("AWS_ACCESS_KEY_ID", "id\n", VALID),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1\r\n", VALID),
        ("AWS_TIMEOUT", "", VALID),
        ("AWS_TIMEOUT", "soon", "AWS_TIMEOUT is no duration"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1 # the store", "AWS_ENDPOINT_URL is malformed"),
        ("AWS_ACCESS_KEY_ID", "a\nb", "AWS_ACCESS_KEY_ID contains a control character"),
        ("AWS_SESSION_TOKEN", "a\nb", "AWS_SESSION_TOKEN contains a control character"),
        ("AWS_REGION", "a\nb", "AWS_REGION contains a control character"),
    ] {
        let mut command =
            althing(&["serve", "--check", "--backup-to=s3://b/p", "--allow-outbound=127.0.0.1"]);
        command.env_clear().envs(usual).env(name, value).current_dir(&directory);
        let output = command.output().unwrap();
        let printed = text(&[output.stdout, output.stderr].concat());
        assert!(printed.contains(expected), "{name}={value:?}: {printed}");
        assert_eq!(output.status.success(), expected == VALID, "{name}={value:?}");
    }
}

#[test]
fn a_member_without_credentials_for_its_backups_is_warned_of_serves_and_alerts() {
    let directory = tempfile::tempdir().unwrap();
    let client = format!("http://127.0.0.1:{}", free_port());
    let peer = format!("http://127.0.0.1:{}", free_port());
    let member = || {
        let mut command = althing(&["serve", "--backup-to=s3://b/p", "--backup-continuous"]);
        command.args([
            "--allow-outbound=127.0.0.1",
            "--listen-client-urls",
            &client,
            "--listen-peer-urls",
            &peer,
        ]);
        command.env_clear().env("AWS_ENDPOINT_URL", "http://127.0.0.1:1").current_dir(&directory);
        command
    };
    let warnings = text(&member().arg("--check").output().unwrap().stderr);
    assert!(warnings.contains("write no backups: there are no credentials"), "{warnings}");

    let mut member = cluster::process::Logged::start(&mut member()).unwrap();
    member.wait_for_line("may hold backups but cannot be read").unwrap();
    wait_for("the decision", || run(&["--endpoints", &client, "begin-anew"]).status.success().then_some(()));
    stdout_of(&["--endpoints", &client, "put", "k", "v"]);
    wait_for("the doctor's finding", || {
        text(&run(&["--endpoints", &client, "doctor"]).stdout).contains("no usable credentials").then_some(())
    });
}

#[test]
fn no_file_can_ask_for_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "check: true").unwrap();
    let output = run(&["serve", &format!("--config-file={}", file.path().display())]);
    assert!(!output.status.success() && text(&output.stderr).contains("unknown key check"), "{output:?}");
    assert!(config::flags::find("check").is_none(), "a flag of the table is a variable too");
}
