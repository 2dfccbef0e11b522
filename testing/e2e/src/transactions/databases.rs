//! PostgreSQL, MariaDB and MySQL on loopback, in a scratch directory. Each has the database `bank`, owned by the user `app`.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use cluster::wait::until_ok_async;
use cluster::{free_ports, tools};
use mysql_async::prelude::Queryable;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;
use tls::testing::{Authority, Wish};
use tokio_postgres::{NoTls, SimpleQueryMessage};

/// The password of `app`.
pub const PASSWORD: &str = "s3cret";

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// Small files, so that a new server starts quickly.
const MARIADB_FLAGS: [&str; 3] = ["--no-defaults", "--innodb-log-file-size=16M", "--skip-name-resolve"];

/// MySQL runs as the test's own user, since another may not be able to read the tools' directory.
const MYSQL_FLAGS: [&str; 5] = [
    "--no-defaults",
    "--user=root",
    "--innodb-redo-log-capacity=16M",
    "--performance-schema=0",
    "--mysqlx=0",
];

/// Which database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// PostgreSQL.
    Postgres,
    /// MariaDB.
    Mariadb,
    /// MySQL.
    Mysql,
}

/// A database server. Dropping it kills it and removes its data.
pub struct Database {
    /// Which it is.
    pub engine: Engine,
    /// Where it listens.
    pub port: u16,
    program: PathBuf,
    process: Option<Child>,
    dir: TempDir,
}

/// Installs and starts PostgreSQL and a `second` server, with certificates from `authority`.
///
/// # Errors
/// A package cannot be had, or a server does not start.
pub async fn start_both(authority: &Authority, second: Engine) -> anyhow::Result<(Database, Database)> {
    let program = match second {
        Engine::Mysql => tools::conda_programs("mysql", &["mysql-server=8.4"])?.join("mysqld"),
        _ => tools::mariadb()?,
    };
    start_programs(authority, &tools::postgresql()?, second, program).await
}

/// The same for the newest PostgreSQL and MySQL of conda-forge.
///
/// # Errors
/// As for `start_both`. Under root, the user `nobody` must be able to read the checkout.
pub async fn start_newest(authority: &Authority) -> anyhow::Result<(Database, Database)> {
    let postgresql = tools::conda_programs("postgresql18", &["postgresql=18"])?;
    let mysql = tools::conda_programs("mysql9", &["mysql-server=9.6"])?.join("mysqld");
    start_programs(authority, &postgresql, Engine::Mysql, mysql).await
}

async fn start_programs(
    authority: &Authority,
    postgresql: &Path,
    second: Engine,
    program: PathBuf,
) -> anyhow::Result<(Database, Database)> {
    let mut postgres = Database::lay_out(Engine::Postgres, postgresql.join("postgres"), authority)?;
    let mut mariadb = Database::lay_out(second, program, authority)?;
    std::thread::scope(|threads| {
        let other = threads.spawn(|| mariadb.initialise());
        postgres.initialise().and(other.join().expect("no panic"))
    })?;
    tokio::try_join!(postgres.start(&[]), mariadb.start(&[]))?;
    postgres.query_in("postgres", &format!("CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'")).await?;
    postgres.query_in("postgres", "CREATE DATABASE bank OWNER app").await?;
    let user = format!("CREATE USER app IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON bank.* TO app");
    mariadb.query_in("mysql", &format!("CREATE DATABASE bank; {user}")).await?;
    if second == Engine::Mysql {
        mariadb.query("GRANT XA_RECOVER_ADMIN ON *.* TO app").await?;
    }
    Ok((postgres, mariadb))
}

impl Database {
    fn lay_out(engine: Engine, program: PathBuf, authority: &Authority) -> anyhow::Result<Database> {
        let dir = tempfile::Builder::new().prefix("althing-e2e-").tempdir_in(scratch_root())?;
        let issued = authority.options(&format!("{engine:?}"), Wish::default());
        let mut owned = vec![dir.path().to_owned()];
        for (name, file) in [("cert.pem", issued.cert_file), ("key.pem", issued.key_file)] {
            let copy = dir.path().join(name);
            fs::copy(file.context("the authority issues both files")?, &copy)?;
            fs::set_permissions(&copy, fs::Permissions::from_mode(0o600))?;
            owned.push(copy);
        }
        if geteuid().is_root() {
            owned.iter().try_for_each(|path| chown(path, Some(NOBODY), Some(NOBODY)))?;
        }
        Ok(Database { engine, port: free_ports(1)?[0].0, program, process: None, dir })
    }

    fn initialise(&self) -> anyhow::Result<()> {
        let data = self.path("data");
        if self.engine == Engine::Mysql {
            let mut server = self.command(&self.program);
            return tools::run(server.args(MYSQL_FLAGS).args(["--initialize-insecure", "--datadir", &data]))
                .map(drop);
        }
        if self.engine == Engine::Mariadb {
            let mut install = self.command(Path::new("/usr/bin/mariadb-install-db"));
            install.args(MARIADB_FLAGS).arg(format!("--datadir={data}"));
            install.args(["--skip-test-db", "--auth-root-authentication-method=normal", "--debug-no-sync"]);
            return tools::run(&mut install).map(drop);
        }
        let mut initdb = self.command(&self.program.with_file_name("initdb"));
        tools::run(initdb.args(["--no-sync", "--username=postgres", "--encoding=UTF8", "--pgdata", &data]))?;
        let rules = "host all,replication postgres 127.0.0.1/32 trust\nhostssl all holder 127.0.0.1/32 cert\n\
                     host all all 127.0.0.1/32 scram-sha-256\n";
        Ok(fs::write(format!("{data}/pg_hba.conf"), rules)?)
    }

    /// Starts the server with more flags, and waits until it serves.
    ///
    /// # Errors
    /// It does not.
    pub async fn start(&mut self, flags: &[&str]) -> anyhow::Result<()> {
        let (data, cert, key) = (self.path("data"), self.path("cert.pem"), self.path("key.pem"));
        let mut server = self.command(&self.program);
        match self.engine {
            Engine::Postgres => server
                .args(["-D", &data, "--listen_addresses=127.0.0.1", "--unix_socket_directories="])
                .args(["--max_prepared_transactions=40", "--max_connections=200", "--ssl=on"])
                .args([format!("--ssl_cert_file={cert}"), format!("--ssl_key_file={key}")]),
            Engine::Mariadb | Engine::Mysql => server
                .args(if self.engine == Engine::Mysql { &MYSQL_FLAGS[..] } else { &MARIADB_FLAGS })
                .args([
                    "--bind-address=127.0.0.1",
                    "--character-set-server=utf8mb4",
                    "--max-connect-errors=100000",
                ])
                .args([format!("--datadir={data}"), format!("--socket={}", self.path("socket"))])
                .args([format!("--ssl-cert={cert}"), format!("--ssl-key={key}")]),
        };
        let log = File::options().create(true).append(true).open(self.path("log"))?;
        server.arg(format!("--port={}", self.port)).args(flags);
        self.process = Some(server.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);
        let built_in = if self.engine == Engine::Postgres { "postgres" } else { "mysql" };
        let serves =
            until_ok_async("the database serves", async || self.query_in(built_in, "SELECT 1").await).await;
        serves.map(drop).with_context(|| fs::read_to_string(self.path("log")).unwrap_or_default())
    }

    /// Ends the server without a checkpoint or a flush. PostgreSQL gets the signal for that, which also ends its children.
    pub fn crash(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        let signal = if self.engine == Engine::Postgres { Signal::QUIT } else { Signal::KILL };
        // It may have ended already.
        kill_process(Pid::from_child(&process), signal).ok();
        process.wait().ok();
    }

    /// Crashes it, and starts it again.
    ///
    /// # Errors
    /// As for `start`.
    pub async fn restart(&mut self, flags: &[&str]) -> anyhow::Result<()> {
        self.crash();
        self.start(flags).await
    }

    /// Copies its data as a replica that falls behind from now on would have it.
    ///
    /// # Errors
    /// As for `start`.
    pub async fn make_lagging_replica(&mut self) -> anyhow::Result<()> {
        self.crash();
        tools::run(Command::new("cp").args(["--archive", &self.path("data"), &self.path("replica")]))?;
        self.start(&[]).await
    }

    /// Destroys the server, and promotes that replica at the same address.
    ///
    /// # Errors
    /// As for `start`.
    pub async fn fail_over(&mut self) -> anyhow::Result<()> {
        self.crash();
        fs::remove_dir_all(self.path("data"))?;
        fs::rename(self.path("replica"), self.path("data"))?;
        if self.engine != Engine::Postgres {
            return self.start(&[]).await;
        }
        fs::write(self.path("data/standby.signal"), "")?;
        self.start(&[]).await?;
        self.query("SELECT pg_promote()").await.map(drop)
    }

    /// Starts a standby of this PostgreSQL server, and returns once every commit waits for it.
    ///
    /// # Errors
    /// As for `start`.
    pub async fn add_synchronous_standby(&self, authority: &Authority) -> anyhow::Result<Database> {
        let mut standby = Database::lay_out(Engine::Postgres, self.program.clone(), authority)?;
        let mut copy = standby.command(&self.program.with_file_name("pg_basebackup"));
        copy.args([
            "--no-sync",
            "--write-recovery-conf",
            "--checkpoint=fast",
            "--host=127.0.0.1",
            "--username=postgres",
        ]);
        tools::run(
            copy.args([format!("--port={}", self.port), format!("--pgdata={}", standby.path("data"))]),
        )?;
        standby.start(&[]).await?;
        for server in [self, &standby] {
            server.set_standby_names("*").await?;
        }
        until_ok_async("the standby is synchronous", async || {
            ensure!(self.query("SELECT sync_state FROM pg_stat_replication").await? == ["sync"], "it is not");
            Ok(())
        })
        .await?;
        Ok(standby)
    }

    /// Sets `synchronous_standby_names`.
    ///
    /// # Errors
    /// As for `query`.
    pub async fn set_standby_names(&self, names: &str) -> anyhow::Result<()> {
        self.query(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'")).await?;
        self.query("SELECT pg_reload_conf()").await.map(drop)
    }

    /// Destroys the server, promotes its standby, and restarts that at the server's address.
    ///
    /// # Errors
    /// As for `start`.
    pub async fn replace_by(&mut self, mut standby: Database) -> anyhow::Result<()> {
        self.crash();
        standby.query("SELECT pg_promote()").await?;
        standby.crash();
        standby.port = self.port;
        *self = standby;
        self.start(&[]).await
    }

    /// A file in its directory, which the server may read.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn add_file(&self, name: &str, content: &[u8]) -> anyhow::Result<String> {
        let path = self.path(name);
        fs::write(&path, content)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        if geteuid().is_root() {
            chown(&path, Some(NOBODY), Some(NOBODY))?;
        }
        Ok(path)
    }

    /// Its main process, unless it has been crashed.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// The URL of `app`, by way of `port`.
    pub fn url(&self, port: u16) -> String {
        let scheme = if self.engine == Engine::Postgres { "postgres" } else { "mariadb" };
        format!("{scheme}://app:{PASSWORD}@127.0.0.1:{port}/bank")
    }

    /// The same without TLS: for a relay, which reads the statements, and beside a client that has no TLS.
    pub fn plain_url(&self, port: u16) -> String {
        format!("{}?sslmode=disable", self.url(port))
    }

    /// Creates a table that `app` may use.
    ///
    /// # Errors
    /// The server refuses.
    pub async fn create_table(&self, definition: &str) -> anyhow::Result<()> {
        let as_app = if self.engine == Engine::Postgres { "SET ROLE app;" } else { "" };
        self.query(&format!("{as_app} CREATE TABLE {definition}")).await.map(drop)
    }

    /// Runs statements as the administrator, on a new connection. Returns the last column of their rows.
    ///
    /// # Errors
    /// The server refuses.
    pub async fn query(&self, sql: &str) -> anyhow::Result<Vec<String>> {
        self.query_in("bank", sql).await.with_context(|| format!("{:?}: {sql}", self.engine))
    }

    /// The same for one number.
    ///
    /// # Errors
    /// As for `query`, or the result is no number.
    pub async fn number(&self, sql: &str) -> anyhow::Result<i64> {
        Ok(self.query(sql).await?.first().context("no row")?.parse()?)
    }

    /// The names of all prepared branches.
    ///
    /// # Errors
    /// As for `query`.
    pub async fn prepared(&self) -> anyhow::Result<Vec<String>> {
        let sql =
            if self.engine == Engine::Postgres { "SELECT gid FROM pg_prepared_xacts" } else { "XA RECOVER" };
        self.query(sql).await
    }

    /// Fails unless so many branches are prepared.
    ///
    /// # Errors
    /// Their number differs.
    pub async fn has_prepared(&self, count: usize) -> anyhow::Result<()> {
        let prepared = self.prepared().await?;
        ensure!(prepared.len() == count, "prepared in {:?}: {prepared:?}", self.engine);
        Ok(())
    }

    async fn query_in(&self, database: &str, sql: &str) -> anyhow::Result<Vec<String>> {
        if self.engine == Engine::Postgres {
            let client =
                connect_postgres(&format!("postgres://postgres@127.0.0.1:{}/{database}", self.port)).await?;
            let messages = client.simple_query(sql).await?;
            let values = messages.iter().filter_map(|message| match message {
                SimpleQueryMessage::Row(row) => row.get(row.len() - 1).map(str::to_owned),
                _ => None,
            });
            return Ok(values.collect());
        }
        let mut connection =
            connect_mariadb(&format!("mariadb://root@127.0.0.1:{}/{database}", self.port)).await?;
        let mut result = connection.query_iter(sql).await?;
        let rows: Vec<mysql_async::Row> = result.collect().await?;
        result.drop_result().await?;
        connection.disconnect().await?;
        Ok(rows.iter().filter_map(|row| row.get::<Option<String>, _>(row.len() - 1)?).collect())
    }

    /// With a clean environment, and never as root.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .current_dir(&self.dir)
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("TMPDIR", self.dir.path());
        if geteuid().is_root() && self.engine != Engine::Mysql {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }
}

/// The usual place, unless it is below a directory that the servers' user cannot enter, such as root's home.
fn scratch_root() -> PathBuf {
    let usual = std::env::temp_dir();
    let is_open = |dir: &Path| fs::metadata(dir).is_ok_and(|dir| dir.permissions().mode() & 0o001 != 0);
    if !geteuid().is_root() || usual.ancestors().all(is_open) { usual } else { PathBuf::from("/var/tmp") }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.crash();
    }
}

/// Opens a connection.
///
/// # Errors
/// The server refuses.
pub async fn connect_postgres(url: &str) -> anyhow::Result<tokio_postgres::Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Opens a TCP connection.
///
/// # Errors
/// The server refuses.
pub async fn connect_mariadb(url: &str) -> anyhow::Result<mysql_async::Conn> {
    let url = url.replacen("mariadb://", "mysql://", 1) + "?prefer_socket=false";
    Ok(mysql_async::Conn::from_url(url).await?)
}
