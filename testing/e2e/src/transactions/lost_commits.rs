//! "Committed" means everywhere, or the damage is reported: after a lost answer, a database's failover and a restore.

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::wait::until_ok_async;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use super::databases::connect_mariadb;
use super::relay::Fault;
use super::rig::{Rig, marking};

pub async fn a_commit_in_one_phase_ends_as_its_database_says(rig: &mut Rig) -> anyhow::Result<()> {
    for (resource, commit) in [("pg", "COMMIT; RESET"), ("maria", "ONE PHASE")] {
        for fault in [Fault::LoseReply, Fault::HalfOpen, Fault::Stall] {
            let id = format!("lone-{resource}-{fault:?}");
            let run = [
                "tx",
                "run",
                "--id",
                &id,
                "--sql",
                &format!("{resource}: INSERT INTO marks VALUES ('{id}')"),
            ];
            let relay = if resource == "pg" { &rig.to_postgres } else { &rig.to_mariadb };
            relay.arm(commit, fault);
            let _client = Process::start(&mut rig.members.command(&run))?;
            if fault == Fault::Stall {
                rig.shown_when(&id, "it commits", |shown| shown["state"] == "preparing").await?;
                rig.members.kill_all()?;
                rig.members.restart()?;
            }
            let shown = rig.finished(&id).await?;
            relay.disarm();
            // MySQL answers the marker's INSERT first, so it may notice the broken connection before the commit.
            let has_committed = shown["state"] == "committed";
            let is_expected =
                has_committed == (fault == Fault::LoseReply) || (resource == "maria" && !has_committed);
            ensure!(is_expected && shown["heuristic"] == false, "{shown:#}");
            ensure!(shown["timeline"].to_string().contains("one phase"), "{shown:#}");
            rig.has_marks(&id, ["pg", "maria"].map(|name| has_committed && name == resource)).await?;
        }
    }
    Ok(())
}

pub async fn a_lagging_replica_is_reported(rig: &mut Rig) -> anyhow::Result<()> {
    for (resource, commit) in [("pg", "COMMIT PREPARED"), ("maria", "XA COMMIT")] {
        let [kept, prepared, finished, pending] =
            ["kept", "prepared", "finished", "pending"].map(|it| format!("{resource}-{it}"));
        let (database, relay) = match resource {
            "pg" => (&mut rig.postgres, &rig.to_postgres),
            _ => (&mut rig.mariadb, &rig.to_mariadb),
        };
        rig.members.succeed(&marking(&kept, &[]))?;
        relay.arm(commit, Fault::Cut);
        rig.members.succeed(&marking(&prepared, &[]))?;
        database.make_lagging_replica().await?;
        relay.disarm();
        until_ok_async("the primary has committed", async || database.has_prepared(0).await).await?;
        rig.members.succeed(&marking(&finished, &[]))?;
        relay.arm(commit, Fault::Cut);
        rig.members.succeed(&marking(&pending, &[]))?;

        // Before the coordinator sees the new primary, it reuses the lost transactions' ids.
        relay.arm("", Fault::Cut);
        database.fail_over().await?;
        for number in 0..20 {
            database.query(&format!("INSERT INTO marks VALUES ('reuse-{number}')")).await?;
        }
        relay.disarm();
        until_ok_async("the replica has committed", async || database.has_prepared(0).await).await?;
        for id in [&finished, &pending] {
            rig.shown_when(id, "the loss is reported", |shown| shown["heuristic"] == true).await?;
            rig.has_marks(id, ["pg", "maria"].map(|name| name != resource)).await?;
            rig.members.succeed(&["tx", "resolve", id, "--forget"])?;
        }
        rig.ends(&kept, "committed").await?;
        rig.ends(&prepared, "committed").await?;
        until_ok_async("nothing else is reported", async || super::bank::is_quiet(rig).await).await?;
    }
    Ok(())
}

pub async fn a_restored_cluster_leaves_the_choice_to_an_operator(rig: &mut Rig) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let backup = scratch.path().join("backup").display().to_string();
    rig.members.succeed(&["snapshot", "save", "--all", &backup])?;
    rig.members.succeed(&marking("swept", &[]))?;
    markers_are_kept_until_they_expire(rig, "swept").await?;
    rig.to_postgres.arm("COMMIT PREPARED", Fault::Cut);
    rig.members.succeed(&marking("after-backup", &[]))?;
    rig.members.kill_all()?;
    rig.to_postgres.disarm();
    std::fs::remove_dir_all(&rig.members.cluster.nodes[0].data_dir)?;
    rig.members.restart()?;
    rig.members.succeed(&["snapshot", "restore", &backup])?;

    let id = until_ok_async("the branch is listed", async || {
        let listed = &rig.members.apis[0].get("transactions?open").await?["transactions"][0];
        ensure!(listed["heuristic"] == json!(true), "{listed:#}");
        Ok(listed["id"].as_str().context("no id")?.to_owned())
    })
    .await?;
    rig.postgres.has_prepared(1).await?;
    rig.members.fail(&["tx", "resolve", &id, "--commit"], "its outcome is unknown")?;
    rig.members.fail(&["tx", "resolve", &id, "--rollback", "--force"], "has committed in resource maria")?;
    for resource in ["pg", "maria"] {
        for (id, expected) in [("swept", 504), ("after-backup", 504), (&*format!("new-in-{resource}"), 200)] {
            let request = json!({ "id": id, "operations": [{ "resource": resource, "sql": "SELECT 1" }] });
            let (status, answer) = rig.members.apis[0].post("transactions", &request).await?;
            ensure!(status == expected, "{id} in {resource}: {answer:#}");
        }
    }
    rig.members.succeed(&["tx", "resolve", &id, "--commit", "--force"])?;
    rig.finished(&id).await?;
    rig.has_marks("after-backup", [true; 2]).await
}

pub async fn old_disks_are_a_fork_and_a_restart_is_none(rig: &mut Rig) -> anyhow::Result<()> {
    let data = rig.members.cluster.nodes[0].data_dir.clone();
    let copy = data.with_extension("copy");
    for resource in ["pg", "maria"] {
        let work = ["tx", "run", "--sql", &format!("{resource}: SELECT 1")];
        let before = rig.members.apis[0].get("fork").await?["fork"].take();
        rig.members.kill_all()?;
        cluster::tools::run(std::process::Command::new("cp").arg("-a").args([&data, &copy]))?;
        let earlier = claims(rig, resource).await?;
        let unreached = if resource == "pg" { &rig.to_mariadb } else { &rig.to_postgres };
        unreached.arm("", Fault::Cut);
        rig.members.restart()?;
        rig.members.succeed(&work)?;
        until_ok_async("the new leader has a claim", async || {
            ensure!(claims(rig, resource).await? != earlier, "it has none");
            Ok(())
        })
        .await?;
        ensure!(rig.members.apis[0].get("fork").await?["fork"] == before, "a restart counts as a fork");

        rig.members.kill_all()?;
        unreached.disarm();
        std::fs::remove_dir_all(&data)?;
        std::fs::rename(&copy, &data)?;
        rig.members.restart()?;
        until_ok_async("the copy has forked", async || {
            let fork = rig.members.apis[0].get("fork").await?["fork"].take();
            ensure!(fork != before && fork["cause"] == "copy", "{fork:#}");
            rig.members.succeed(&work)
        })
        .await?;
    }
    Ok(())
}

/// The application has prepared both branches when the cluster goes down, so nothing is recorded.
pub async fn a_commit_by_hand_is_reported_and_is_no_fork(rig: &mut Rig) -> anyhow::Result<()> {
    let before = rig.members.apis[0].get("fork").await?["fork"].take();
    let (_, begun) =
        rig.members.apis[0].post("transactions/begin", &json!({ "enlist": ["pg", "maria"] })).await?;
    for (index, database) in [&rig.postgres, &rig.mariadb].into_iter().enumerate() {
        let role = if index == 0 { "SET SESSION AUTHORIZATION app;" } else { "" };
        let [begin, prepare] = ["begin", "prepare"].map(|part| statements(&begun["enlisted"][index][part]));
        database.query(&format!("{role} {begin}; INSERT INTO marks VALUES ('by-dba'); {prepare}")).await?;
    }
    rig.members.kill_all()?;
    rig.postgres.query(&format!("COMMIT PREPARED '{}'", rig.postgres.prepared().await?.concat())).await?;
    rig.members.restart()?;

    let id = begun["id"].as_str().context("no id")?;
    rig.shown_when(id, "it is reported", |shown| shown["heuristic"] == true).await?;
    until_ok_async("its sibling follows", async || rig.has_marks("by-dba", [true; 2]).await).await?;
    ensure!(rig.members.apis[0].get("fork").await?["fork"] == before, "a commit by hand counts as a fork");
    rig.members.succeed(&["tx", "resolve", id, "--forget"]).map(drop)
}

pub async fn an_uncommitted_marker_counts_for_nothing(rig: &mut Rig) -> anyhow::Result<()> {
    let before = rig.members.apis[0].get("fork").await?["fork"].take();
    rig.mariadb.query("SET GLOBAL TRANSACTION ISOLATION LEVEL READ UNCOMMITTED").await?;
    let (_, begun) = rig.members.apis[0].post("transactions/begin", &json!({ "enlist": ["maria"] })).await?;
    let mut application = connect_mariadb(&rig.mariadb.url(rig.mariadb.port)).await?;
    application.query_drop(statements(&begun["enlisted"][0]["begin"])).await?;
    rig.members.kill_all()?;
    rig.members.restart()?;

    until_ok_async("the application's session is ended", async || {
        ensure!(application.query_drop("DO 1").await.is_err(), "it lives");
        Ok(())
    })
    .await?;
    let path = format!("transactions/{}", begun["id"].as_str().context("no id")?);
    let shown = rig.members.apis[0].get(&path).await;
    ensure!(shown.as_ref().is_err_and(|error| error.to_string().contains("not_found")), "{shown:?}");
    ensure!(rig.members.apis[0].get("fork").await?["fork"] == before, "a restart counts as a fork");
    rig.mariadb.query("SET GLOBAL TRANSACTION ISOLATION LEVEL REPEATABLE READ").await.map(drop)
}

/// One part of an enlisted branch's script, as one text.
fn statements(part: &Value) -> String {
    Vec::from_iter(part.as_array().into_iter().flatten().filter_map(Value::as_str)).join("; ")
}

async fn claims(rig: &Rig, resource: &str) -> anyhow::Result<Vec<String>> {
    let (database, table) = marker_table(rig, resource);
    database.query(&format!("SELECT xid FROM {table} WHERE xid LIKE 'claim-%' ORDER BY xid")).await
}

/// Adds a marker and a pack that were swept in 1970, beside the transaction's own pack.
async fn markers_are_kept_until_they_expire(rig: &Rig, id: &str) -> anyhow::Result<()> {
    let shown = rig.finished(id).await?;
    for resource in ["pg", "maria"] {
        let (database, table) = marker_table(rig, resource);
        let xid = super::rig::xid_in(&shown, resource)?;
        let qualifier = xid.trim_end_matches(id).trim_end_matches(':');
        // Without the branch's number, and the five digits of the sequence number that an entry has.
        let attempt = qualifier.trim_start_matches("althing-").rsplit_once('-').context("no branch")?.0;
        let (bucket, offset) = attempt.split_at(attempt.len() - 5);
        let (single, pack) = (format!("ran-{id}:{qualifier}:1"), format!("pack-{bucket}:1:{offset}00"));
        database.query(&format!("INSERT INTO {table} VALUES ('{single}'), ('{pack}')")).await?;
        until_ok_async("only the new marker is kept", async || {
            let rows = format!(
                "xid LIKE '%:{id}' OR xid LIKE 'ran-{id}:%' OR xid LIKE 'pack-{bucket}:%:%{offset}%'"
            );
            let kept = database.query(&format!("SELECT xid FROM {table} WHERE {rows}")).await?;
            ensure!(kept.len() == 1 && kept[0].starts_with("pack-") && kept[0] != pack, "{kept:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn marker_table<'r>(rig: &'r Rig, resource: &str) -> (&'r super::databases::Database, &'static str) {
    if resource == "pg" { (&rig.postgres, "althing.branches") } else { (&rig.mariadb, "althing_branches") }
}
