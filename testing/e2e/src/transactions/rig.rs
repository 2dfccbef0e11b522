//! A cluster and both databases, with a relay before each. The resources are `pg` and `maria`.

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::until_ok_async;
use serde_json::Value;
use tls::testing::Authority;

use super::databases::{self, Database, Engine};
use super::members::Members;
use super::relay::Relay;

/// The statements with which a test's transaction leaves its id in the table `marks` of each database.
const MARK_POSTGRES: &str = "pg: INSERT INTO marks VALUES ($1)";
const MARK_MARIADB: &str = "maria: INSERT INTO marks VALUES (?)";

/// Which databases a rig starts.
#[derive(Clone, Copy)]
pub enum Servers {
    /// Debian's PostgreSQL, and this one.
    PostgresAnd(Engine),
    /// The newest PostgreSQL and MySQL.
    Newest,
}

pub struct Rig {
    pub members: Members,
    pub postgres: Database,
    /// Or MySQL.
    pub mariadb: Database,
    pub to_postgres: Relay,
    pub to_mariadb: Relay,
    /// Issued the databases' certificates.
    pub authority: Authority,
}

impl Rig {
    pub async fn start(
        althing: &Althing,
        members: usize,
        flags: &[String],
        ports: &[&str],
        servers: Servers,
    ) -> anyhow::Result<Rig> {
        let authority = Authority::new();
        let (postgres, mariadb) = match servers {
            Servers::PostgresAnd(second) => databases::start_both(&authority, second).await?,
            Servers::Newest => databases::start_newest(&authority).await?,
        };
        let (to_postgres, to_mariadb) =
            (Relay::start(postgres.port).await?, Relay::start(mariadb.port).await?);
        let members = Members::start_with_ports(althing, members, flags, ports)?;
        for (name, database, relay) in [("pg", &postgres, &to_postgres), ("maria", &mariadb, &to_mariadb)] {
            database.create_table("marks (id VARCHAR(64) PRIMARY KEY)").await?;
            members.succeed(&["resource", "add", name, &database.plain_url(relay.port)])?;
        }
        Ok(Rig { members, postgres, mariadb, to_postgres, to_mariadb, authority })
    }

    /// Fails unless the transaction's mark is in PostgreSQL and MariaDB as expected.
    pub async fn has_marks(&self, id: &str, expected: [bool; 2]) -> anyhow::Result<()> {
        let sql = format!("SELECT count(*) FROM marks WHERE id = '{id}'");
        let found = [self.postgres.number(&sql).await? == 1, self.mariadb.number(&sql).await? == 1];
        ensure!(
            found == expected,
            "the marks of {id} in PostgreSQL and MariaDB: {found:?}, not {expected:?}"
        );
        Ok(())
    }

    /// Waits until a transaction has finished and nothing is prepared; returns what `tx show` says.
    pub async fn finished(&self, id: &str) -> anyhow::Result<Value> {
        let shown = self.shown_when(id, "it has finished", |shown| shown["finished"] == true).await?;
        self.postgres.has_prepared(0).await?;
        self.mariadb.has_prepared(0).await?;
        Ok(shown)
    }

    /// Waits until the transaction has ended in both databases alike, without damage.
    pub async fn ends(&self, id: &str, state: &str) -> anyhow::Result<()> {
        let shown = self.finished(id).await?;
        ensure!(shown["state"] == state && shown["heuristic"] == false, "{id} is not {state}: {shown:#}");
        self.has_marks(id, [state == "committed"; 2]).await
    }

    /// Waits until what a running member shows of a transaction meets a condition.
    pub async fn shown_when(
        &self,
        id: &str,
        what: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        let running = (0..self.members.apis.len()).find(|index| self.members.cluster.pid(*index).is_some());
        let api = &self.members.apis[running.context("no member runs")?];
        until_ok_async(what, async || {
            let shown = api.get(&format!("transactions/{id}")).await?;
            ensure!(holds(&shown), "{shown:#}");
            Ok(shown)
        })
        .await
    }
}

/// The arguments of a transaction that marks both databases, followed by `more`.
pub fn marking<'a>(id: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let marks = ["--sql", MARK_POSTGRES, "--param", id, "--sql", MARK_MARIADB, "--param", id];
    [&["tx", "run", "--id", id][..], &marks, more].concat()
}

/// The name of a transaction's branch in a resource.
pub fn xid_in(shown: &Value, resource: &str) -> anyhow::Result<String> {
    let branch =
        shown["branches"].as_array().into_iter().flatten().find(|branch| branch["resource"] == resource);
    Ok(branch.and_then(|branch| branch["xid"].as_str()).context("no such branch")?.to_owned())
}
