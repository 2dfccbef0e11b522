//! The ways in which MariaDB's XA misleads a coordinator.

use anyhow::{Context, ensure};
use cluster::wait::until_ok_async;

use super::relay::Fault;
use super::rig::{Rig, marking, xid_in};

pub async fn an_attached_branch_is_unknown_to_other_connections(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_mariadb.arm("XA COMMIT", Fault::HalfOpen);
    rig.members.succeed(&marking("attached", &[]))?;
    let timeline = rig.finished("attached").await?["timeline"].to_string();
    ensure!(timeline.contains("still attached"), "the branch was not attached: {timeline}");
    rig.ends("attached", "committed").await
}

pub async fn a_failed_statement_does_not_spoil_the_branch(rig: &mut Rig) -> anyhow::Result<()> {
    let duplicate = ["--sql", "maria: INSERT INTO marks VALUES ('maria-fails')"];
    rig.members.fail(&marking("maria-fails", &duplicate), "error 1062")?;
    rig.ends("maria-fails", "aborted").await?;

    let id = rig.members.succeed(&["tx", "begin"])?.trim().to_owned();
    rig.members.succeed(&[
        "tx",
        "exec",
        &id,
        "--sql",
        "maria: INSERT INTO marks VALUES (?)",
        "--param",
        &id,
    ])?;
    rig.members.fail(&["tx", "exec", &id, "--sql", "maria: SELECT * FROM nowhere"], "error 1146")?;
    rig.members.fail(&["tx", "commit", &id], "aborted")?;
    rig.ends(&id, "aborted").await
}

pub async fn a_branch_that_changed_nothing_survives_a_crash(rig: &mut Rig) -> anyhow::Result<()> {
    rig.mariadb.query("INSERT INTO marks VALUES ('same')").await?;
    rig.to_mariadb.arm("XA COMMIT", Fault::Cut);
    let update = "maria: UPDATE marks SET id = id WHERE id = 'same'";
    rig.members.succeed(&[
        "tx",
        "run",
        "--id",
        "no-change",
        "--sql",
        update,
        "--rows",
        "1",
        "--get",
        "second-branch",
    ])?;
    rig.mariadb.restart(&[]).await?;
    rig.mariadb.has_prepared(1).await?;
    rig.to_mariadb.disarm();
    let shown = rig.finished("no-change").await?;
    ensure!(shown["branches"][0]["state"] == "committed", "{shown:#}");
    Ok(())
}

pub async fn the_format_number_does_not_separate_coordinators(rig: &mut Rig) -> anyhow::Result<()> {
    rig.members.succeed(&marking("format", &[]))?;
    let xid = xid_in(&rig.finished("format").await?, "maria")?;
    let (qualifier, _) = xid.split_once(':').context("an xid has two parts")?;
    let (ours, foreign) = (format!("'lost','{qualifier}',7"), "'format','althing-0000000000000001-1-1-0',1");
    for (mark, name) in [("lost", ours.as_str()), ("foreign", foreign)] {
        let insert = format!("INSERT INTO marks VALUES ('{mark}')");
        rig.mariadb.query(&format!("XA START {name}; {insert}; XA END {name}; XA PREPARE {name}")).await?;
    }
    until_ok_async("the scan has rolled ours back", async || rig.mariadb.has_prepared(1).await).await?;
    rig.mariadb.query(&format!("XA ROLLBACK {foreign}")).await?;
    rig.has_marks("lost", [false; 2]).await
}

pub async fn a_prepared_connection_stays_out_of_the_pool(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_postgres.arm("PREPARE TRANSACTION", Fault::Stall);
    let mut held = rig.members.command(&marking("held", &[]));
    let held = std::thread::spawn(move || held.output());
    until_ok_async("MariaDB has prepared", async || rig.mariadb.has_prepared(1).await).await?;
    rig.members.succeed(&["tx", "run", "--sql", "maria: INSERT INTO marks VALUES ('beside')"])?;
    rig.to_postgres.disarm();
    ensure!(held.join().expect("no panic")?.status.success(), "the held transaction failed");
    rig.ends("held", "committed").await
}

pub async fn ddl_is_refused_and_myisam_writes_are_reported(rig: &mut Rig) -> anyhow::Result<()> {
    rig.members.fail(&marking("ddl", &["--sql", "maria: CREATE TABLE more (i int)"]), "error 1399")?;
    rig.ends("ddl", "aborted").await?;
    rig.members.fail(&marking("nested", &["--sql", "maria: BEGIN"]), "BEGIN is not allowed")?;

    rig.mariadb.create_table("old (i int) ENGINE = MyISAM").await?;
    let said = add_again(rig)?;
    ensure!(said.contains("cannot be rolled back: old"), "{said}");
    let doomed = ["--sql", "maria: INSERT INTO old VALUES (1)", "--sql", "pg: SELECT 1 / 0"];
    rig.members.fail(&marking("myisam", &doomed), "some of its writes remain")?;
    rig.members.succeed(&["tx", "resolve", "myisam", "--forget"])?;
    rig.mariadb.query("DROP TABLE old").await.map(drop)
}

pub async fn unsafe_settings_are_named(rig: &mut Rig) -> anyhow::Result<()> {
    rig.mariadb.restart(&["--log-bin=binlog", "--innodb-flush-log-at-trx-commit=2"]).await?;
    let add = ["resource", "add", "again", &rig.mariadb.url(rig.mariadb.port)];
    rig.members.fail(&add, "SET GLOBAL innodb_flush_log_at_trx_commit = 1")?;
    rig.mariadb.query("SET GLOBAL innodb_flush_log_at_trx_commit = 1").await?;
    let said = add_again(rig)?;
    ensure!(said.contains("the binary log is on"), "{said}");
    rig.members.succeed(&marking("binlog", &[]))?;
    rig.ends("binlog", "committed").await
}

pub async fn the_marker_row_tells_the_true_outcome(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_mariadb.arm("XA COMMIT", Fault::LoseReply);
    rig.members.succeed(&marking("maria-lost", &[]))?;
    ensure!(!rig.to_mariadb.disarm(), "no answer was lost");
    rig.ends("maria-lost", "committed").await?;

    // While the coordinator is down, somebody commits a branch of an undecided transaction.
    rig.to_postgres.arm("PREPARE TRANSACTION", Fault::Stall);
    let mut client = rig.members.command(&marking("maria-by-hand", &["--get", "recorded-first"]));
    let client = cluster::process::Process::start(&mut client)?;
    let is_prepared = |shown: &serde_json::Value| shown["branches"][0]["state"] == "prepared";
    let xid = xid_in(&rig.shown_when("maria-by-hand", "MariaDB has prepared", is_prepared).await?, "maria")?;
    drop(client);
    rig.members.kill_all()?;
    let (qualifier, id) = xid.split_once(':').context("an xid has two parts")?;
    rig.mariadb.restart(&[]).await?;
    rig.mariadb.query(&format!("XA COMMIT '{id}','{qualifier}'")).await?;
    rig.members.restart()?;
    let shown = rig.finished(id).await?;
    rig.to_postgres.disarm();
    ensure!(shown["state"] == "aborted" && shown["branches"][0]["heuristic"] == true, "{shown:#}");
    rig.members.succeed(&["tx", "resolve", id, "--forget"])?;

    until_ok_async("the markers are removed", async || {
        ensure!(
            rig.mariadb.number("SELECT count(*) FROM althing_branches WHERE xid LIKE 'althing-%'").await?
                == 0,
            "some are left"
        );
        Ok(())
    })
    .await
}

fn add_again(rig: &Rig) -> anyhow::Result<String> {
    rig.members.succeed(&[
        "resource",
        "add",
        "maria",
        &rig.mariadb.plain_url(rig.to_mariadb.port),
        "--replace",
    ])
}
