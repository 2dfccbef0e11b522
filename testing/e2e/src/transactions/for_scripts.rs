//! `e2e databases`: runs PostgreSQL and MariaDB for a script, until standard input ends.
//!
//! It takes the lines `crash NAME` and `start NAME`. At first and after each, it prints both servers' URLs and process ids as a line of JSON.

use anyhow::bail;
use serde_json::json;
use tls::testing::Authority;

use super::databases::{self, Database, Engine};

/// Starts the servers, and obeys the script.
///
/// # Errors
/// A server does not start, or a line is no command.
pub fn run() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let (mut postgres, mut mariadb) =
        runtime.block_on(databases::start_both(&Authority::new(), Engine::Mariadb))?;
    let describe = |server: &Database| json!({"url": server.url(server.port), "pid": server.pid()});
    let mut commands = std::io::stdin().lines();
    loop {
        println!("{}", json!({"postgres": describe(&postgres), "mariadb": describe(&mariadb)}));
        match commands.next().transpose()?.as_deref() {
            Some("crash postgres") => postgres.crash(),
            Some("crash mariadb") => mariadb.crash(),
            Some("start postgres") => runtime.block_on(postgres.start(&[]))?,
            Some("start mariadb") => runtime.block_on(mariadb.start(&[]))?,
            Some(other) => bail!("unknown command {other:?}"),
            None => return Ok(()),
        }
    }
}
