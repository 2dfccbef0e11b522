//! The ways in which PostgreSQL's two-phase commit misleads a coordinator.

use anyhow::ensure;
use cluster::wait::until_ok_async;

use super::databases::PASSWORD;
use super::relay::Fault;
use super::rig::{Rig, marking, xid_in};

pub async fn prepare_is_silent_after_a_failure_or_outside_a_transaction(rig: &mut Rig) -> anyhow::Result<()> {
    rig.members.fail(&marking("pg-fails", &["--sql", "pg: SELECT 1 / 0"]), "division by zero")?;
    rig.ends("pg-fails", "aborted").await?;
    rig.members
        .fail(&marking("pg-commits", &["--sql", "pg: /* early */ commit"]), "COMMIT is not allowed")?;
    rig.members.fail(&marking("pg-commits", &["--sql", "pg: SELECT 1; COMMIT"]), "multiple commands")?;
    rig.ends("pg-commits", "aborted").await
}

pub async fn temporary_tables_and_notifications_cannot_be_prepared(rig: &mut Rig) -> anyhow::Result<()> {
    for (id, sql) in [
        ("temporary", "pg: CREATE TEMPORARY TABLE scratch (i int)"),
        ("listen", "pg: LISTEN news"),
        ("notify", "pg: SELECT pg_notify('news', '')"),
    ] {
        rig.members.fail(&marking(id, &["--sql", sql]), "0A000")?;
        rig.ends(id, "aborted").await?;
    }
    Ok(())
}

pub async fn a_rollback_overtakes_a_slow_prepare(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_postgres.arm("PREPARE TRANSACTION", Fault::Stall);
    rig.members.fail(&marking("slow", &["--timeout", "3s"]), "timed out")?;
    let shown = rig.finished("slow").await?;
    rig.to_postgres.disarm();
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'althing' AND backend_xid IS NOT NULL";
    ensure!(rig.postgres.number(sessions).await? == 0, "the session that may still prepare is alive");
    rig.ends("slow", "aborted").await?;

    // Had the prepare come through after all, only a later scan would find it.
    prepare_by_hand(rig, "slow", &xid_in(&shown, "pg")?).await?;
    until_ok_async("the scan has rolled it back", async || rig.postgres.has_prepared(0).await).await?;
    ensure!(rig.members.succeed(&["tx", "list"])?.contains("orphan."), "the orphan is not reported");
    rig.ends("slow", "aborted").await
}

pub async fn a_late_prepare_is_found_while_another_branch_is_stuck(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_mariadb.arm("XA ROLLBACK", Fault::Cut);
    rig.members.fail(&marking("stuck", &["--sql", "pg: SELECT 1 / 0"]), "division by zero")?;
    let shown = rig
        .shown_when("stuck", "PostgreSQL is done", |shown| shown["branches"][1]["state"] == "rolled_back")
        .await?;
    ensure!(shown["finished"] == false, "{shown:#}");
    prepare_by_hand(rig, "stuck", &xid_in(&shown, "pg")?).await?;
    until_ok_async("the scan has rolled it back", async || rig.postgres.has_prepared(0).await).await?;
    rig.to_mariadb.disarm();
    rig.ends("stuck", "aborted").await
}

pub async fn the_scan_follows_the_record_and_leaves_foreign_branches(rig: &mut Rig) -> anyhow::Result<()> {
    rig.members.succeed(&marking("restored", &[]))?;
    let xid = xid_in(&rig.finished("restored").await?, "pg")?;
    let mut parts: Vec<&str> = xid.split('-').collect();
    parts[2] = "ffff";
    let foreign = ["payroll-17", "althing-0000000000000001-1-1-0:elsewhere", &parts.join("-")];
    for (number, name) in foreign.iter().enumerate() {
        prepare_by_hand(rig, &format!("foreign-{number}"), name).await?;
    }
    // As in a database that is restored to a point before the commit.
    rig.postgres.query("DELETE FROM marks WHERE id = 'restored'").await?;
    prepare_by_hand(rig, "restored", &xid).await?;
    prepare_by_hand(rig, "unrecorded", &xid.replace("-1:restored", "-7:unrecorded")).await?;
    until_ok_async("the scan has finished ours", async || rig.postgres.has_prepared(foreign.len()).await)
        .await?;
    for name in foreign {
        rig.postgres.query(&format!("ROLLBACK PREPARED '{name}'")).await?;
    }
    rig.has_marks("unrecorded", [false; 2]).await?;
    rig.ends("restored", "committed").await
}

pub async fn a_lost_answer_is_settled_by_the_transaction_status(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_postgres.arm("COMMIT PREPARED", Fault::LoseReply);
    rig.members.succeed(&marking("pg-lost", &[]))?;
    ensure!(!rig.to_postgres.disarm(), "no answer was lost");
    rig.ends("pg-lost", "committed").await?;

    rig.to_postgres.arm("COMMIT PREPARED", Fault::LoseReply);
    rig.members.succeed(&[
        "tx",
        "run",
        "--id",
        "pg-reads",
        "--sql",
        "pg: SELECT count(*) FROM marks",
        "--get",
        "second-branch",
    ])?;
    ensure!(
        rig.finished("pg-reads").await?["heuristic"] == false,
        "a branch that only read counts as damage"
    );
    Ok(())
}

pub async fn a_rollback_by_hand_is_reported_until_forgotten(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_postgres.arm("COMMIT PREPARED", Fault::Cut);
    let said = rig.members.succeed(&marking("by-hand", &[]))?;
    ensure!(said.contains("pg has not committed yet"), "{said}");
    let ages = rig.members.apis[0].metric("althing_transaction_oldest_prepared_seconds").await?;
    ensure!(ages.iter().any(|age| *age > 1.0), "no prepared branch is reported: {ages:?}");
    rig.members.fail(&["resource", "remove", "pg"], "by-hand has a branch in it")?;
    rig.postgres.query(&format!("ROLLBACK PREPARED '{}'", rig.postgres.prepared().await?[0])).await?;
    rig.to_postgres.disarm();
    ensure!(rig.finished("by-hand").await?["heuristic"] == true, "the damage is hidden");
    rig.members.fail(&marking("by-hand", &[]), "not in every participant")?;

    rig.members.kill_all()?;
    rig.members.restart()?;
    ensure!(rig.members.succeed(&["tx", "list", "--open"])?.contains("heuristic damage"), "a restart hid it");
    let gauge = async || rig.members.apis[0].metric("althing_transactions_heuristic").await;
    ensure!(gauge().await? == [1.0], "the gauge does not show it");
    println!("{}", rig.members.succeed(&["tx", "resolve", "by-hand", "--forget"])?);
    ensure!(gauge().await? == [0.0], "the gauge still shows it");
    rig.has_marks("by-hand", [false, true]).await
}

pub async fn a_branch_survives_a_crash_and_a_change_of_user(rig: &mut Rig) -> anyhow::Result<()> {
    rig.postgres.query(&format!("CREATE ROLE stranger LOGIN PASSWORD '{PASSWORD}'")).await?;
    let url = rig.postgres.plain_url(rig.to_postgres.port);
    rig.to_postgres.arm("COMMIT PREPARED", Fault::Cut);
    rig.members.succeed(&marking("role", &[]))?;
    let replace = ["resource", "add", "pg", &url.replace("app:", "stranger:"), "--replace"];
    rig.members.fail(&replace, "could not finish transaction role")?;
    rig.postgres.query("GRANT app TO stranger").await?;
    rig.members.succeed(&replace)?;
    rig.postgres.query("REVOKE app FROM stranger").await?;
    rig.postgres.restart(&[]).await?;
    rig.to_postgres.disarm();
    rig.shown_when("role", "the refusal is shown", |shown| shown["branches"].to_string().contains("42501"))
        .await?;
    rig.postgres.query("GRANT app TO stranger").await?;
    rig.ends("role", "committed").await?;
    rig.members.succeed(&["resource", "add", "pg", &url, "--replace"]).map(drop)
}

async fn prepare_by_hand(rig: &Rig, mark: &str, name: &str) -> anyhow::Result<()> {
    let sql =
        format!("SET ROLE app; BEGIN; INSERT INTO marks VALUES ('{mark}'); PREPARE TRANSACTION '{name}'");
    rig.postgres.query(&sql).await.map(drop)
}
