//! The logins and certificates that the databases' own clients accept.

use std::fs;
use std::path::Path;
use std::process::Command;

use cluster::tools;

use super::databases::{Database, PASSWORD};
use super::rig::Rig;

/// Debian has MariaDB's plugins only in the full server package. Call it before a server starts: its installation stops MariaDB.
pub fn install_mariadb_plugins() -> anyhow::Result<()> {
    if Path::new("/usr/lib/mysql/plugin/auth_ed25519.so").is_file() {
        return Ok(());
    }
    tools::install(&["mariadb-server"])
}

pub async fn mariadb_takes_ed25519(rig: &mut Rig) -> anyhow::Result<()> {
    let user = format!(
        "CREATE USER ed IDENTIFIED VIA ed25519 USING PASSWORD('{PASSWORD}'); GRANT ALL ON bank.* TO ed"
    );
    rig.mariadb.query(&format!("INSTALL SONAME 'auth_ed25519'; {user}")).await?;
    add_and_remove(rig, &[&rig.mariadb.url(rig.mariadb.port).replace("app:", "ed:")])
}

pub async fn a_client_certificate_logs_in(rig: &mut Rig) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let [cert, key] = self_signed(dir.path(), "holder", "-x509 -addext basicConstraints=CA:FALSE")?;
    let trusted = fs::read(&cert)?;
    rig.postgres.query("CREATE ROLE holder LOGIN IN ROLE app").await?;
    rig.postgres.restart(&[&format!("--ssl_ca_file={}", rig.postgres.add_file("ca.pem", &trusted)?)]).await?;
    rig.mariadb
        .query("CREATE USER holder REQUIRE SUBJECT '/CN=holder'; GRANT ALL ON bank.* TO holder")
        .await?;
    rig.mariadb.restart(&[&format!("--ssl-ca={}", rig.mariadb.add_file("ca.pem", &trusted)?)]).await?;
    for database in [&rig.postgres, &rig.mariadb] {
        let url =
            database.url(database.port).replace(&format!("app:{PASSWORD}"), "holder") + "?sslmode=require";
        rig.members.fail(&["resource", "add", "login", &url], "cannot connect")?;
        add_and_remove(rig, &[&url, "--client-cert-file", &cert, "--client-key-file", &key])?;
    }
    let url = rig.postgres.url(rig.postgres.port).replace(&format!("app:{PASSWORD}"), "holder");
    let files = ["--client-cert-file", &cert, "--client-key-file", &key];
    add_and_remove(rig, &[&[&*format!("{url}?sslcertmode=require")], &files[..]].concat())?;
    let withheld = format!("{url}?sslmode=require&sslcertmode=disable");
    rig.members.fail(&[&["resource", "add", "login", &withheld], &files[..]].concat(), "cannot connect")?;
    Ok(())
}

pub async fn libpqs_demands_of_the_server_are_checked(rig: &mut Rig) -> anyhow::Result<()> {
    let url = rig.postgres.url(rig.postgres.port);
    add_and_remove(rig, &[&format!("{url}?require_auth=scram-sha-256")])?;
    for (option, refusal) in [
        ("require_auth=md5", "which require_auth forbids"),
        ("sslcertmode=require", "a server that asks for it"),
    ] {
        rig.members.fail(&["resource", "add", "login", &format!("{url}?{option}")], refusal)?;
    }
    Ok(())
}

/// As `psql` and `mysql` do with the same URL.
pub async fn a_url_without_options_uses_tls_where_the_server_admits_it(rig: &mut Rig) -> anyhow::Result<()> {
    rig.mariadb
        .query(&format!(
            "CREATE USER sealed IDENTIFIED BY '{PASSWORD}' REQUIRE SSL; GRANT ALL ON bank.* TO sealed"
        ))
        .await?;
    let mariadb = rig.mariadb.url(rig.mariadb.port).replace("app:", "sealed:");
    add_and_remove(rig, &[&mariadb])?;
    rig.members
        .fail(&["resource", "add", "login", &format!("{mariadb}?ssl-mode=DISABLED")], "cannot connect")?;

    let postgres = rig.postgres.url(rig.postgres.port);
    for (only, refused_mode) in [("hostssl", "disable"), ("hostnossl", "require")] {
        let rules =
            format!("host all postgres 127.0.0.1/32 trust\n{only} all app 127.0.0.1/32 scram-sha-256\n");
        let file = rig.postgres.add_file("hba.conf", rules.as_bytes())?;
        rig.postgres.restart(&[&format!("--hba_file={file}")]).await?;
        add_and_remove(rig, &[&postgres])?;
        let refused = format!("{postgres}?sslmode={refused_mode}");
        rig.members.fail(&["resource", "add", "login", &refused], "pg_hba.conf")?;
    }
    rig.postgres.restart(&[]).await
}

/// OpenSSL's defaults give a certificate that is marked as a CA, or one of version 1. Both name the host only in their subject.
pub async fn certificates_from_openssl_work_or_are_explained(rig: &mut Rig) -> anyhow::Result<()> {
    for options in ["-x509", ""] {
        let dir = tempfile::tempdir()?;
        let [cert, key] = self_signed(dir.path(), "127.0.0.1", options)?;
        serve_with(&mut rig.postgres, ["--ssl_cert_file", "--ssl_key_file"], [&cert, &key]).await?;
        serve_with(&mut rig.mariadb, ["--ssl-cert", "--ssl-key"], [&cert, &key]).await?;
        let (postgres, mariadb) = (rig.postgres.url(rig.postgres.port), rig.mariadb.url(rig.mariadb.port));
        add_and_remove(rig, &[&postgres, "--ca-file", &cert])?;
        let elsewhere = postgres.replace("127.0.0.1", "[::ffff:127.0.0.1]");
        rig.members
            .fail(&["resource", "add", "login", &elsewhere, "--ca-file", &cert], "not valid for name")?;
        // Without verification, only version 1 is beyond the driver. That must not end in plain text unasked.
        if options.is_empty() {
            rig.members.fail(&["resource", "add", "login", &mariadb], "ssl-mode=DISABLED")?;
            add_and_remove(rig, &[&format!("{mariadb}?ssl-mode=DISABLED")])?;
        } else {
            add_and_remove(rig, &[&mariadb])?;
        }
        rig.members.fail(
            &["resource", "add", "login", &mariadb, "--ca-file", &cert],
            "the MySQL driver does not accept",
        )?;
    }
    rig.postgres.restart(&[]).await?;
    rig.mariadb.restart(&[]).await
}

fn add_and_remove(rig: &Rig, arguments: &[&str]) -> anyhow::Result<()> {
    rig.members.succeed(&[&["resource", "add", "login"], arguments].concat())?;
    rig.members.succeed(&["tx", "run", "--sql", "login: SELECT 1"])?;
    rig.members.succeed(&["resource", "remove", "login", "--force"]).map(drop)
}

async fn serve_with(database: &mut Database, flags: [&str; 2], files: [&str; 2]) -> anyhow::Result<()> {
    let mut arguments = Vec::new();
    for (flag, file) in flags.into_iter().zip(files) {
        arguments
            .push(format!("{flag}={}", database.add_file(flag.trim_start_matches('-'), &fs::read(file)?)?));
    }
    database.restart(&[&arguments[0], &arguments[1]]).await
}

/// Returns the files of the certificate and its key. Without `-x509` among the options, it is signed in a second step.
fn self_signed(dir: &Path, name: &str, options: &str) -> anyhow::Result<[String; 2]> {
    let openssl =
        |line: &str| tools::run(Command::new("openssl").current_dir(dir).args(line.split_whitespace()));
    let out = if options.contains("-x509") { "cert.pem" } else { "request.pem" };
    fs::write(dir.join("empty.cnf"), "")?;
    let config = if options.contains("-addext") { "-config empty.cnf" } else { "" };
    openssl(&format!(
        "req -new -newkey rsa:2048 -nodes -keyout key.pem -subj /CN={name} -out {out} {config} {options}"
    ))?;
    if out == "request.pem" {
        openssl("x509 -req -in request.pem -signkey key.pem -out cert.pem")?;
    }
    Ok(["cert.pem", "key.pem"].map(|file| dir.join(file).display().to_string()))
}
