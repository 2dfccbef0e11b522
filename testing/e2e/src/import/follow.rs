//! `althing import --follow` while the source restarts, compacts and expires leases.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::process::Logged;
use cluster::wait::within;
use rustix::process::Signal;
use tls::testing::{Authority, Wish};

use super::fill;
use super::fixture::Fixture;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The source restarts, and compacts what the import has not seen: deletes, a revoked lease, new leases and users.
pub fn through_a_lost_watch(fixture: &Fixture, seed: u64) -> anyhow::Result<()> {
    let (mut etcd, moved) = (fixture.etcd()?, fixture.althing(1)?);
    let source = etcd.endpoints();
    fixture.block_on(fill::grant(&source))?;
    fixture.block_on(fill::write(&source, seed, 150))?;
    let mut import = Import::start(fixture, &etcd, &moved)?;
    import.wait_for("lag 0 revisions")?;

    import.suspend()?;
    etcd.stop(0, Signal::KILL)?;
    etcd.spawn(0)?;
    etcd.wait_until_serving(0)?;
    fixture.block_on(fill::write(&source, seed + 1, 50))?;
    for line in ["del|key1|--prefix", "lease|revoke|2"] {
        fixture.etcdctl(&etcd, line)?;
    }
    fixture.block_on(async { fill::compact(&source, fill::revision(&source).await?).await })?;
    fixture.etcdctl(&etcd, "put|after|the compaction")?;
    import.resume()?;
    import.wait_for("catching up from a new snapshot")?;
    let revision = fixture.block_on(fill::revision(&source))?;
    import.wait_for(&format!("at revision {revision} of {revision}"))?;

    // These come after the second snapshot, as does a compaction that the import only has to repeat.
    fixture.block_on(fill::leased_keys(&source, 100..103, 1000))?;
    fixture.block_on(fill::compact(&source, revision + 1))?;
    fixture.etcdctl(&etcd, "user|add|late|--no-password")?;
    let said = import.finish()?;
    fixture.contents(&etcd)?.compare(&fixture.contents(&moved)?)?;
    println!("through a restart and a compaction of the source: {said}");
    Ok(())
}

/// Leases expire before, while and after the import finishes. No key may outlive its lease, and no other may go.
pub fn while_leases_expire(fixture: &Fixture) -> anyhow::Result<()> {
    let (etcd, moved) = (fixture.etcd()?, fixture.althing(1)?);
    let source = etcd.endpoints();
    fixture.block_on(fill::leased_keys(&source, 1..2, 1000))?;
    let mut import = Import::start(fixture, &etcd, &moved)?;
    import.wait_for("lag 0 revisions")?;
    for round in 1..=12 {
        fixture.block_on(fill::leased_keys(&source, 10 * round..10 * round + 5, 1 + round % 2))?;
        std::thread::sleep(Duration::from_millis(100));
    }
    let said = import.finish()?;
    let keys = || fixture.etcdctl(&moved, "get|leased|--prefix|--keys-only");
    within(TIMEOUT, "the leases expire", || Ok((keys()?.trim() == "leased1").then_some(())))
        .with_context(|| format!("these keys are left: {:?}", keys()))?;
    println!("while leases expire: {said}");
    Ok(())
}

/// The source demands a certificate and a password. What is copied is never open to strangers.
pub fn with_certificates_and_users(fixture: &Fixture) -> anyhow::Result<()> {
    let authority = Arc::new(Authority::new());
    let etcd = fixture
        .prepare_etcd()?
        .with_flags(&["--client-cert-auth", "--bcrypt-cost=4"])
        .secured(Some(authority.clone()))
        .started()?;
    let (source, moved) = (etcd.etcdctl("default", 0)?, fixture.althing(1)?);
    for line in
        ["put early 1", "user add root:secret", "role add root", "user grant-role root root", "auth enable"]
    {
        source.run(line)?;
    }
    let shown = authority.options("importer", Wish::default());
    let files = [("cacert", shown.trusted_ca_file), ("cert", shown.cert_file), ("key", shown.key_file)];
    let mut flags =
        files.map(|(flag, file)| format!("--source-{flag}={}", file.unwrap_or_default().display())).to_vec();
    flags.push("--source-user=root:secret".to_owned());
    let mut import = Import::start_with(fixture, &etcd, &moved, &flags)?;
    import.wait_for("lag 0 revisions")?;
    let target = moved.etcdctl("default", 0)?;
    target.is_refused("get early", "user name is empty")?;

    source.run("user add ann:hers")?;
    source.run("put late 2")?;
    import.finish()?;
    for (line, expected) in [("get a z", "early 1 late 2"), ("user list", "ann root")] {
        let found = target.run(&format!("--user root:secret {line}"))?;
        ensure!(found.split_whitespace().eq(expected.split(' ')), "`{line}` gives {found}");
    }
    println!("with a certificate and a password: the target needs a login from its first key on");
    Ok(())
}

/// An import that cannot confirm that it has everything must not exit with 0.
pub fn is_aborted_without_the_source(fixture: &Fixture) -> anyhow::Result<()> {
    let (mut etcd, moved) = (fixture.etcd()?, fixture.althing(1)?);
    let mut import = Import::start(fixture, &etcd, &moved)?;
    import.wait_for("lag 0 revisions")?;
    etcd.stop(0, Signal::KILL)?;
    import.0.signal(Signal::INT)?;
    import.wait_for("press Ctrl-C again")?;
    let failure = import.finish().err().context("it succeeded")?.to_string();
    ensure!(failure.contains("aborted by a second Ctrl-C"), "{failure}");
    println!("without the source: a second Ctrl-C fails the import");
    Ok(())
}

/// A running `althing import --follow`. Dropping it kills it.
pub struct Import(Logged);

impl Import {
    pub fn start(fixture: &Fixture, source: &Cluster, target: &Cluster) -> anyhow::Result<Import> {
        Import::start_with(fixture, source, target, &[])
    }

    fn start_with(
        fixture: &Fixture,
        source: &Cluster,
        target: &Cluster,
        flags: &[String],
    ) -> anyhow::Result<Import> {
        let mut command = fixture.althing_command(target, &["import", &source.endpoints(), "--follow"]);
        Logged::start(command.args(flags)).map(Import)
    }

    /// Stops the process, once it follows the source.
    pub fn suspend(&mut self) -> anyhow::Result<()> {
        self.wait_for("following the source")?;
        self.0.signal(Signal::STOP)
    }

    fn resume(&self) -> anyhow::Result<()> {
        self.0.signal(Signal::CONT)
    }

    /// Presses Ctrl-C, and returns the last line of a successful import.
    pub fn finish(mut self) -> anyhow::Result<String> {
        self.0.signal(Signal::INT)?;
        self.resume()?;
        let status = self.0.wait()?;
        ensure!(status.success(), "the import ended with {status}:\n{}", self.0.said());
        Ok(self.0.said().lines().last().unwrap_or_default().to_owned())
    }

    fn wait_for(&mut self, words: &str) -> anyhow::Result<()> {
        self.0.wait_for_line(words)?;
        ensure!(!self.0.has_ended()?, "the import ended:\n{}", self.0.said());
        Ok(())
    }
}
