//! Runs the conformance suite's programs on `althing-client`. `../programs.py` describes them.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use althing_client::{Builder, Client, Error, Isolation, Lock, LockKind, Message, Outcome, Transaction};
use anyhow::{Context, Result, bail};
use serde::Deserialize;
use sqlx::pool::PoolOptions;
use sqlx::{AssertSqlSafe, Connection, MySqlPool, PgPool};
use tokio::sync::Notify;

#[derive(Deserialize)]
struct Step {
    op: String,
    name: String,
    value: String,
    seconds: u64,
    body: Vec<Step>,
}

struct Driver {
    client: Client,
    pg: PgPool,
    maria: MySqlPool,
    go: Notify,
    cancel: Notify,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut builder = Builder::from_env()?;
    if let Ok(seconds) = env::var("RETRY_SECONDS") {
        builder = builder.retry_for(Duration::from_secs(seconds.parse()?));
    }
    let driver = Arc::new(Driver {
        client: builder.build()?,
        pg: PoolOptions::new().max_connections(1).connect_lazy(&env::var("URL_PG")?)?,
        maria: PoolOptions::new().max_connections(1).connect_lazy(&env::var("URL_MARIA")?)?,
        go: Notify::new(),
        cancel: Notify::new(),
    });
    while let Some(line) = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await? {
        match line?.as_str() {
            "go" => driver.go.notify_one(),
            "cancel" => driver.cancel.notify_one(),
            program => drop(tokio::spawn(driver.clone().report(serde_json::from_str(program)?))),
        }
    }
    Ok(())
}

impl Driver {
    async fn report(self: Arc<Self>, program: Vec<Step>) {
        let result = tokio::select! {
            result = self.run(&program, None, None) => result.map_or_else(classify, |()| "ok"),
            () = self.cancel.notified() => "cancelled",
        };
        println!("end {result}");
    }

    fn run<'a>(
        &'a self,
        steps: &'a [Step],
        lock: Option<&'a Lock>,
        mut tx: Option<&'a mut Transaction>,
    ) -> Pin<Box<dyn Future<Output = Result<()>> + Send + 'a>> {
        Box::pin(async move {
            for step in steps {
                self.step(step, lock, tx.as_deref_mut()).await?;
            }
            Ok(())
        })
    }

    async fn step(&self, step: &Step, lock: Option<&Lock>, tx: Option<&mut Transaction>) -> Result<()> {
        let Step { op, name, value, body, .. } = step;
        let duration = Duration::from_secs(step.seconds);
        match op.as_str() {
            "lock" | "campaign" | "lock_within" => {
                let lock = match op.as_str() {
                    "lock" => self.client.lock(name).kind(kind(value)?).ttl(duration).await?,
                    "campaign" => self.client.campaign(name, value).ttl(duration).await?,
                    _ => self.client.lock(name).timeout(duration).await?,
                };
                println!("fence {}", lock.fence());
                self.run(body, Some(&lock), tx).await?;
                lock.release().await?;
            }
            "await_loss" => lock.context("no lock")?.lost().await,
            "leader" => println!(
                "leader {}",
                self.client.leader(name).await?.map(|it| it.candidate).unwrap_or_default()
            ),
            "observe" => {
                let mut leaders = self.client.observe(name);
                loop {
                    println!(
                        "leader {}",
                        leaders.changed().await?.map(|it| it.candidate).unwrap_or_default()
                    );
                }
            }
            "close" => {
                self.client.close().await;
                std::process::exit(0);
            }
            "post" => {
                let path = format!("/althing/v1/{name}");
                self.client.request_within("POST", &path, Some(&value.parse()?), duration).await?;
            }
            "submit" => drop(self.client.submit(name, &value.parse()?).await?),
            "retry" => {
                let begin = if name.is_empty() { self.client.begin() } else { self.client.begin().id(name) };
                begin.transact(async |tx| self.run(body, lock, Some(tx)).await).await?;
            }
            "once" => {
                let work = async |tx: &mut Transaction| {
                    let id = tx.id().to_owned();
                    self.run(body, lock, Some(tx)).await.map(|()| id)
                };
                println!("result {}", self.client.begin().fingerprint(value).once(name, work).await?);
            }
            "take_part" => {
                let mut part = self.client.join(name)?;
                self.run(body, lock, Some(&mut part)).await?;
                part.finish().await?;
            }
            "register" => {
                let registration = self.client.register(name, 8000).id(name).tag(value).ttl(duration).await?;
                println!("registered {}", registration.id());
                self.run(body, lock, tx).await?;
                println!("alive {}", registration.is_alive());
                registration.deregister().await?;
            }
            "transaction" => {
                let mut tx =
                    althing_client::outside(self.client.begin().timeout(duration).into_future()).await?;
                println!("began {}", tx.id());
                self.run(body, lock, Some(&mut tx)).await?;
                tx.commit().await?;
            }
            "outcome" => match self.client.resolve(name).await? {
                Outcome::Committed => println!("outcome committed"),
                Outcome::Aborted | Outcome::NotFound => println!("outcome aborted"),
            },
            "catch" => drop(self.run(body, lock, tx).await),
            "poll_once" => tokio::select! {
                biased;
                _ = self.run(body, lock, tx) => bail!("the body did not wait"),
                () = async {} => {}
            },
            "fail" => bail!("the application fails"),
            "pause" => {
                println!("paused");
                self.go.notified().await;
            }
            _ => self.step_in(tx.context("no transaction")?, step, lock).await?,
        }
        Ok(())
    }

    async fn step_in(&self, tx: &mut Transaction, step: &Step, lock: Option<&Lock>) -> Result<()> {
        let Step { op, name, value, body, .. } = step;
        let sql = sqlx::raw_sql(AssertSqlSafe(value.clone()));
        match op.as_str() {
            "get" => println!("value {}", tx.get(name).await?.unwrap_or_default()),
            "share" => println!("shared {}", tx.share().await?),
            "serializable" if name == "pg" => {
                tx.enlist_with(name, &self.pg, Isolation::Serializable).await.map(drop)?
            }
            "serializable" => tx.enlist_with(name, &self.maria, Isolation::Serializable).await.map(drop)?,
            "put" => tx.put(name, value),
            "delete" => tx.delete(name),
            "publish" => tx.publish(Message::topic(name, value)),
            "guard" => tx.guard(lock.context("no lock")?).await?,
            "sql" if name == "pg" => sql.execute(tx.enlist(name, &self.pg).await?).await.map(drop)?,
            "sql" => sql.execute(tx.enlist(name, &self.maria).await?).await.map(drop)?,
            "contended_sql" => {
                let result = match name.as_str() {
                    "pg" => sql.execute(tx.enlist(name, &self.pg).await?).await.map(drop),
                    _ => sql.execute(tx.enlist(name, &self.maria).await?).await.map(drop),
                };
                result.map_err(|it| tx.sql_error(it))?;
            }
            "sqlx_transaction" if name == "pg" => {
                let mut inner = tx.enlist(name, &self.pg).await?.begin().await?;
                sql.execute(&mut *inner).await?;
                inner.commit().await?;
            }
            "sqlx_transaction" => {
                let mut inner = tx.enlist(name, &self.maria).await?.begin().await?;
                sql.execute(&mut *inner).await?;
                inner.commit().await?;
            }
            "savepoint" | "join" => {
                let mut savepoint = tx.savepoint();
                self.run(body, lock, Some(&mut savepoint)).await?;
                savepoint.release();
            }
            _ => panic!("unknown step {op}"),
        }
        Ok(())
    }
}

fn kind(name: &str) -> Result<LockKind> {
    Ok(match name {
        "consensus" => LockKind::Consensus,
        "token" => LockKind::Token,
        "ticket" => LockKind::Ticket,
        "read" => LockKind::Read,
        "write" => LockKind::Write,
        "semaphore" => LockKind::Semaphore { permits: 2 },
        _ => bail!("unknown kind {name}"),
    })
}

fn classify(error: anyhow::Error) -> &'static str {
    eprintln!("{error:#}");
    println!("error {error}");
    println!("retryable {}", error.downcast_ref().is_some_and(Error::is_retryable));
    match error.downcast_ref() {
        Some(Error::OutcomeUnknown { .. } | Error::Unavailable { is_unconfirmed: true, .. }) => "unknown",
        Some(error @ Error::Aborted { .. }) if error.is_retryable() => "retryable",
        Some(Error::Aborted { .. }) => "aborted",
        Some(Error::AlreadyCommitted { .. }) => "already_committed",
        Some(Error::LockLost { .. }) => "lock_lost",
        Some(Error::LockNotGranted { reason, .. }) => {
            println!("reason {reason:?}");
            "not_granted"
        }
        Some(Error::Unavailable { .. } | Error::Tls { .. }) => "unavailable",
        Some(Error::Refused { .. }) => "refused",
        _ => "failed",
    }
}
