//! The marker tables that releases have created in applications' databases stay in use, and keep their rows.

use std::fs;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use tls::testing::Authority;

use crate::transactions::databases::{self, Database, Engine};
use crate::transactions::members::Members;

/// The files in `clients/released/markers`, for PostgreSQL and for MariaDB. A release that changes a schema adds a pair.
const SCHEMAS: [(&str, &str); 2] =
    [("postgres-0.6.0.sql", "mariadb-0.6.0.sql"), ("postgres-0.8.0.sql", "mariadb-0.6.0.sql")];

pub(super) async fn run(althing: &Althing) -> anyhow::Result<()> {
    let (postgres, mariadb) = databases::start_both(&Authority::new(), Engine::Mariadb).await?;
    for database in [&postgres, &mariadb] {
        database.create_table("orders (id VARCHAR(64) PRIMARY KEY)").await?;
    }
    for (index, (of_postgres, of_mariadb)) in SCHEMAS.into_iter().enumerate() {
        postgres.query("DROP SCHEMA IF EXISTS althing CASCADE").await?;
        postgres.query(&format!("SET ROLE app;\n{}", schema(of_postgres)?)).await?;
        mariadb.query("DROP TABLE IF EXISTS althing_branches").await?;
        mariadb.query(&schema(of_mariadb)?).await?;

        let members = Members::start(althing, 1, &[])?;
        members.succeed(&["resource", "add", "pg", &postgres.plain_url(postgres.port)])?;
        members.succeed(&["resource", "add", "maria", &mariadb.plain_url(mariadb.port)])?;
        let id = format!("order-{index}");
        let [to_postgres, to_mariadb] =
            ["pg", "maria"].map(|name| format!("{name}: INSERT INTO orders VALUES ('{id}')"));
        members.succeed(&["tx", "run", "--id", &id, "--sql", &to_postgres, "--sql", &to_mariadb])?;

        check_rows(&postgres, "althing.branches", &id).await.context(of_postgres)?;
        check_rows(&mariadb, "althing_branches", &id).await.context(of_mariadb)?;
        println!("ok: {of_postgres} and {of_mariadb} take new markers, and keep the stored ones");
    }
    Ok(())
}

fn schema(name: &str) -> anyhow::Result<String> {
    let path = tools::scripts_dir().join("clients/released/markers").join(name);
    fs::read_to_string(&path).with_context(|| path.display().to_string())
}

async fn check_rows(database: &Database, table: &str, id: &str) -> anyhow::Result<()> {
    let orders = database.number(&format!("SELECT count(*) FROM orders WHERE id = '{id}'")).await?;
    ensure!(orders == 1, "the transaction has not committed");
    let markers = database.query(&format!("SELECT xid FROM {table}")).await?;
    let stored = markers.iter().filter(|marker| marker.ends_with(":stored")).count();
    ensure!(stored == 1 && markers.len() > 1, "the markers are {markers:?}");
    Ok(())
}
