//! `resource add` tries what recovery will need, and names what is missing.

use anyhow::{Context, ensure};
use cluster::wait::until_ok_async;
use serde_json::json;

use super::databases::{PASSWORD, connect_postgres};
use super::relay::Fault;
use super::rig::{Rig, marking};

pub async fn a_database_that_cannot_prepare_serves_lone_branches(rig: &mut Rig) -> anyhow::Result<()> {
    let url = rig.postgres.url(rig.postgres.port);
    let add = ["resource", "add", "lone", &url, "--replace"];
    let said = rig.members.succeed(&add)?;
    ensure!(!said.contains("sole participant"), "{said}");
    rig.postgres.has_prepared(0).await?;

    // With that setting, the server could not replay a prepare.
    rig.postgres.query("CHECKPOINT").await?;
    rig.postgres.restart(&["--max_prepared_transactions=0"]).await?;
    let said = rig.members.succeed(&add)?;
    ensure!(said.contains("ALTER SYSTEM SET max_prepared_transactions"), "{said}");
    ensure!(said.contains("first on any standby"), "{said}");
    rig.members.succeed(&["tx", "run", "--sql", "lone: INSERT INTO marks VALUES ('lone')"])?;
    rig.has_marks("lone", [true, false]).await?;
    rig.members.fail(&marking("disabled", &[]), "prepared transactions are disabled")?;
    rig.ends("disabled", "aborted").await?;

    // No setting shows this.
    rig.postgres.restart(&["--max_prepared_transactions=1"]).await?;
    rig.postgres.query("BEGIN; PREPARE TRANSACTION 'occupant'").await?;
    let said = rig.members.succeed(&add)?;
    ensure!(said.contains("a trial branch could not be prepared"), "{said}");
    rig.members.fail(&marking("no-slot", &[]), "53200")?;
    rig.postgres.query("ROLLBACK PREPARED 'occupant'").await?;
    rig.ends("no-slot", "aborted").await?;
    rig.members.succeed(&["resource", "remove", "lone", "--force"])?;
    rig.postgres.restart(&[]).await
}

/// As behind a proxy that drops the statement. The scan of the registered resource then removes the trial branch.
pub async fn a_database_in_which_recovery_fails_is_refused(rig: &mut Rig) -> anyhow::Result<()> {
    for (database, relay, statement) in [
        (&rig.postgres, &rig.to_postgres, "ROLLBACK PREPARED"),
        (&rig.mariadb, &rig.to_mariadb, "XA ROLLBACK"),
    ] {
        relay.arm(statement, Fault::Cut);
        rig.members.fail(
            &["resource", "add", "again", &database.plain_url(relay.port)],
            "recovery failed to end it",
        )?;
        relay.disarm();
        until_ok_async("the trial branch is gone", async || database.has_prepared(0).await).await?;
    }
    Ok(())
}

/// As on a hosted server, whose administrator is no superuser and has created the application's role.
pub async fn a_role_that_the_user_cannot_become_is_named_and_prepares_nothing(
    rig: &mut Rig,
) -> anyhow::Result<()> {
    let has_set_right = rig.postgres.number("SHOW server_version_num").await? >= 160_000;
    let create =
        format!("ALTER ROLE app CREATEROLE; SET ROLE app; CREATE ROLE web LOGIN PASSWORD '{PASSWORD}'");
    rig.postgres.query(&format!("{create}; GRANT ALL ON marks TO web")).await?;
    let said = rig.members.succeed(&[
        "resource",
        "add",
        "pg",
        &rig.postgres.plain_url(rig.to_postgres.port),
        "--replace",
    ])?;
    ensure!(said.contains("GRANT web TO app WITH SET TRUE") == has_set_right, "{said}");
    let refusal = enlist_as_web(rig, "unreachable")
        .await
        .err()
        .context("a branch prepares that nobody could finish")?;
    ensure!(format!("{refusal:#}").contains("may not SET ROLE"), "{refusal:#}");
    rig.postgres.has_prepared(0).await?;

    rig.postgres
        .query(if has_set_right { "GRANT web TO app WITH SET TRUE" } else { "GRANT web TO app" })
        .await?;
    enlist_as_web(rig, "reachable").await?;
    rig.has_marks("reachable", [true, false]).await?;
    rig.postgres.query("DROP OWNED BY web; DROP ROLE web; ALTER ROLE app NOCREATEROLE").await.map(drop)
}

/// `e2e once-drill` follows the advice with a real subscriber.
pub async fn a_publication_of_all_tables_is_refused_and_one_of_some_is_not(
    rig: &mut Rig,
) -> anyhow::Result<()> {
    rig.postgres.restart(&["--wal_level=logical"]).await?;
    rig.postgres.query("CREATE DATABASE published OWNER app").await?;
    let administrator = format!("postgres://postgres@127.0.0.1:{}/published", rig.postgres.port);
    let administrator = connect_postgres(&administrator).await?;
    let url = rig.postgres.url(rig.postgres.port).replace("/bank", "/published");
    let add = ["resource", "add", "published", &url, "--replace"];

    administrator.batch_execute("CREATE PUBLICATION everything FOR ALL TABLES").await?;
    rig.members.fail(&add, "the publication everything")?;
    rig.members.succeed(&[&add[..], &["--subscribers-ready"]].concat())?;
    rig.members.succeed(&add).context("a table that exists does no new harm")?;

    // A sweep does not bring the table back either.
    administrator.batch_execute("DROP SCHEMA althing CASCADE").await?;
    until_ok_async("the scan names the publication", async || {
        ensure!(
            rig.members.succeed(&["resource", "list", "--json"])?.contains("--subscribers-ready"),
            "it does not"
        );
        Ok(())
    })
    .await?;
    rig.members.succeed(&["resource", "remove", "published", "--force"])?;

    let some = "DROP PUBLICATION everything; CREATE TABLE t (n int); CREATE PUBLICATION chosen FOR TABLE t";
    administrator.batch_execute(some).await?;
    rig.members.succeed(&add)?;
    rig.members.succeed(&["resource", "remove", "published", "--force"])?;
    rig.postgres.restart(&[]).await
}

pub async fn a_lost_grant_comes_back_and_a_revoked_one_is_named(rig: &mut Rig) -> anyhow::Result<()> {
    let create =
        format!("CREATE ROLE web LOGIN PASSWORD '{PASSWORD}'; GRANT web TO app; GRANT ALL ON marks TO web");
    rig.postgres.query(&create).await?;
    let add = ["resource", "add", "pg", &rig.postgres.plain_url(rig.to_postgres.port), "--replace"];

    // As after `pg_dump --no-acl`.
    rig.postgres.query("UPDATE pg_namespace SET nspacl = NULL WHERE nspname = 'althing'").await?;
    let said = rig.members.succeed(&add)?;
    ensure!(!said.contains("cannot enlist"), "{said}");
    enlist_as_web(rig, "moved").await?;

    rig.postgres.query("REVOKE USAGE ON SCHEMA althing FROM PUBLIC").await?;
    let said = rig.members.succeed(&add)?;
    ensure!(said.contains("GRANT USAGE ON SCHEMA althing TO web"), "{said}");
    ensure!(enlist_as_web(rig, "revoked").await.is_err(), "the administrator's choice was undone");
    rig.postgres
        .query("GRANT USAGE ON SCHEMA althing TO PUBLIC; DROP OWNED BY web; DROP ROLE web")
        .await
        .map(drop)
}

async fn enlist_as_web(rig: &Rig, mark: &str) -> anyhow::Result<()> {
    let api = &rig.members.apis[0];
    let (_, begun) = api.post("transactions/begin", &json!({ "enlist": ["pg"], "timeout_ms": 5000 })).await?;
    let application =
        connect_postgres(&rig.postgres.url(rig.postgres.port).replacen("//app", "//web", 1)).await?;
    let statements = |part: &str| {
        let all = begun["enlisted"][0][part].as_array().into_iter().flatten();
        Vec::from_iter(all.filter_map(|statement| statement.as_str().map(str::to_owned)))
    };
    let work = vec![format!("INSERT INTO marks VALUES ('{mark}')")];
    let path = format!("transactions/{}", begun["id"].as_str().context("no id")?);
    for statement in [statements("begin"), work, statements("check"), statements("prepare")].concat() {
        if let Err(error) = application.batch_execute(&statement).await {
            drop(application);
            api.post(&format!("{path}/abort"), &json!({})).await?;
            return Err(error.into());
        }
    }
    let (_, answer) = api.post(&format!("{path}/commit"), &json!({})).await?;
    ensure!(answer["state"] == "committed" && answer["finished"] == true, "{answer:#}");
    Ok(())
}
