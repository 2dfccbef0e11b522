//! A client of the bank. Each transfer changes one account in all four stores, and leaves its id in each.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use http::StatusCode;
use serde_json::{Value, json};

use super::api::Api;

pub const KEYSPACES: [&str; 2] = ["default", "branch"];
pub const ACCOUNTS: u64 = 50;

const CONCURRENCY_MODES: [&str; 3] = ["optimistic", "pessimistic", "timestamp"];
const TIMEOUT_MS: u64 = 8000;
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// What a teller was told.
#[derive(Default)]
pub struct Book {
    pub committed: Vec<String>,
    pub refused: Vec<String>,
}

pub struct Teller {
    pub number: usize,
    pub apis: Vec<Api>,
    pub pause: Duration,
    pub stop: Arc<AtomicBool>,
}

struct Transfer {
    id: String,
    account: u64,
    /// For PostgreSQL, MariaDB and the keyspaces. They add up to zero.
    changes: [i64; 4],
}

impl Teller {
    /// Alternates between one-shot transactions and step-by-step ones in each concurrency mode.
    pub async fn work(self) -> anyhow::Result<Book> {
        let mut book = Book::default();
        for round in (0..).take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            let transfer = Transfer::random(format!("{}-{round}", self.number));
            let has_committed = match CONCURRENCY_MODES.get((self.number + round) % 6) {
                Some(mode) => self.step_by_step(&transfer, mode).await?,
                None => self.one_shot(&transfer).await?,
            };
            if has_committed { &mut book.committed } else { &mut book.refused }.push(transfer.id);
            tokio::time::sleep(self.pause).await;
        }
        Ok(book)
    }

    async fn one_shot(&self, transfer: &Transfer) -> anyhow::Result<bool> {
        let read = json!({ "operations": transfer.reads(), "timeout_ms": TIMEOUT_MS });
        let Some(read) = self.try_once("transactions", &read).await else { return Ok(false) };
        let mut operations = transfer.statements();
        for (keyspace, result) in KEYSPACES.iter().zip(read["results"].as_array().context("no results")?) {
            operations
                .push(json!({ "keyspace": keyspace, "check": transfer.key(), "value": result["value"] }));
        }
        operations.extend(transfer.writes(&read)?);
        self.decide(
            "transactions",
            &json!({ "id": transfer.id, "operations": operations, "timeout_ms": TIMEOUT_MS }),
        )
        .await
    }

    async fn step_by_step(&self, transfer: &Transfer, mode: &str) -> anyhow::Result<bool> {
        let settings = json!({ "concurrency": mode, "timeout_ms": TIMEOUT_MS });
        let Some(begun) = self.try_once("transactions/begin", &settings).await else { return Ok(false) };
        let path = format!("transactions/{}", begun["id"].as_str().context("no id")?);
        let step = async |operations| {
            self.try_once(&format!("{path}/operations"), &json!({ "operations": operations })).await
        };
        if step(transfer.statements()).await.is_some()
            && let Some(read) = step(transfer.reads()).await
            && step(transfer.writes(&read)?).await.is_some()
        {
            return self.decide(&format!("{path}/commit"), &json!({})).await;
        }
        self.try_once(&format!("{path}/abort"), &json!({})).await;
        Ok(false)
    }

    async fn try_once(&self, path: &str, body: &Value) -> Option<Value> {
        let answer = self.any_member().post(path, body).await.ok()?;
        answer.0.is_success().then_some(answer.1)
    }

    /// Repeats a request to commit until it has a definite answer.
    async fn decide(&self, path: &str, body: &Value) -> anyhow::Result<bool> {
        loop {
            match self.any_member().post(path, body).await {
                Ok((StatusCode::OK, _)) => return Ok(true),
                Ok((_, answer)) if answer["error"] == "aborted" => return Ok(false),
                Ok((StatusCode::NOT_FOUND, _)) if path.ends_with("/commit") => return Ok(false),
                Ok((StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT, _)) | Err(_) => {}
                Ok((status, answer)) => bail!("{path} was answered with {status}: {answer:#}"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn any_member(&self) -> &Api {
        &self.apis[rand::random_range(0..self.apis.len())]
    }
}

impl Transfer {
    fn random(id: String) -> Transfer {
        let [first, second, third] = [(); 3].map(|()| rand::random_range(-50..=50));
        Transfer {
            id,
            account: rand::random_range(0..ACCOUNTS),
            changes: [first, second, third, -first - second - third],
        }
    }

    fn key(&self) -> String {
        format!("accounts/{}", self.account)
    }

    fn statements(&self) -> Vec<Value> {
        let Transfer { id, account, changes } = self;
        vec![
            json!({ "resource": "pg", "sql": "UPDATE accounts SET balance = balance + $1 WHERE id = $2",
                    "params": [changes[0], account], "rows": 1 }),
            json!({ "resource": "pg", "sql": "INSERT INTO marks VALUES ($1)", "params": [id] }),
            json!({ "resource": "maria", "sql": "UPDATE accounts SET balance = balance + ? WHERE id = ?",
                    "params": [changes[1], account], "rows": 1 }),
            json!({ "resource": "maria", "sql": "INSERT INTO marks VALUES (?)", "params": [id] }),
        ]
    }

    fn reads(&self) -> Vec<Value> {
        KEYSPACES.map(|keyspace| json!({ "keyspace": keyspace, "get": self.key() })).into()
    }

    /// `read` is the answer to `reads`.
    fn writes(&self, read: &Value) -> anyhow::Result<Vec<Value>> {
        let mut writes = Vec::new();
        for (index, keyspace) in KEYSPACES.iter().enumerate() {
            let balance: i64 = read["results"][index]["value"].as_str().context("no balance")?.parse()?;
            let balance = (balance + self.changes[2 + index]).to_string();
            writes.push(json!({ "keyspace": keyspace, "put": self.key(), "value": balance }));
            writes.push(json!({ "keyspace": keyspace, "put": format!("marks/{}", self.id), "value": "" }));
        }
        Ok(writes)
    }
}
