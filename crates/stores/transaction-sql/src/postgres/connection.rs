//! One connection to PostgreSQL. It keeps no client's statement in the session, so schema changes and transaction poolers do not matter to it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use fallible_iterator::FallibleIterator;
use postgres_protocol::IsNull;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use transaction_contract::participant::{Answer, BranchError, ErrorKind};

use super::receipt::{INCARNATION, POSITION};
use super::speculation::Descriptions;
use super::timeouts::{IDLE_TIMEOUT, milliseconds_of};
use super::types::{Form, SqlType};
use super::wire::{Wire, literal, values};
use super::{cells, handshake};
use crate::Endpoint;
use crate::pool::Session;
use crate::rounding::{Catalog, Scale, ScaleCache, Scales};
use crate::rows::Rows;
use crate::tokens::Dialect;

const CACHED_TYPES_MAX: usize = 1024;

/// Counts the sessions of this user that have waited long for a synchronous standby.
const STALLED_SESSIONS: &str = "CASE WHEN current_setting('synchronous_standby_names') = '' THEN 0 ELSE (SELECT count(*) \
     FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = session_user AND query_start < now() - interval '5 s') END";
/// A commit that was given up keeps its session while it waits. With this many, no more are opened, or the server would run out.
const STALLED_SESSIONS_MAX: u32 = 8;

pub struct Connection {
    pub wire: Wire,
    /// Whether a pooler such as PgBouncer is in between, so that each transaction may meet another session.
    pub is_behind_pooler: bool,
    /// An SQL expression for the server's incarnation. It is a constant where the server cannot change.
    pub incarnation: String,
    /// An SQL expression for the position in the log; NULL where a managed service hides it.
    pub position: &'static str,
    /// Its `idle_in_transaction_session_timeout` when it was opened; 0 for none.
    pub idle_timeout_ms: u64,
    /// Until it has, its server may have restarted unnoticed.
    pub has_swept: bool,
    pub descriptions: Descriptions,
    /// Whether the session has the prepared statements that list branches, without and with markers. Only a connection for recovery gets them.
    pub has_listing: [bool; 2],
    types: HashMap<u32, SqlType>,
    scales: ScaleCache,
}

/// What a statement takes and returns.
pub struct Description {
    pub parameters: Vec<SqlType>,
    columns: Vec<(String, SqlType)>,
    pub signature: Signature,
}

/// The same as the server says it, with OIDs.
#[derive(Default, PartialEq, Eq)]
pub struct Signature {
    parameters: Vec<u32>,
    columns: Vec<(String, u32)>,
}

/// Collects the reply to a statement.
pub struct Results<'d> {
    columns: &'d [(String, SqlType)],
    rows: Rows,
    affected: u64,
}

impl Description {
    /// For each column: 1 for binary, 0 for text.
    pub fn formats(&self) -> Vec<i16> {
        self.columns.iter().map(|(_, of)| i16::from(of.form != Form::Other)).collect()
    }
}

impl Signature {
    /// Returns whether the message completes it.
    pub fn take(&mut self, message: &Message) -> Result<bool, BranchError> {
        match message {
            Message::ParameterDescription(body) => self.parameters = body.parameters().collect()?,
            Message::RowDescription(body) => {
                self.columns =
                    body.fields().map(|field| Ok((field.name().to_owned(), field.type_oid()))).collect()?;
            }
            _ => {}
        }
        Ok(matches!(message, Message::RowDescription(_) | Message::NoData))
    }
}

impl<'d> Results<'d> {
    pub fn new(Description { columns, .. }: &'d Description) -> Results<'d> {
        let rows = Rows::new(columns.iter().map(|(name, of)| (name.clone(), of.name.clone())));
        Results { columns, rows, affected: 0 }
    }

    pub fn take(&mut self, message: &Message) -> Result<(), BranchError> {
        match message {
            Message::DataRow(row) => {
                self.rows
                    .push(self.columns.iter().zip(values(row)?).map(|((_, of), raw)| cells::cell(of, raw)))?;
            }
            Message::CommandComplete(done) => {
                self.affected =
                    done.tag()?.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
            }
            _ => {}
        }
        Ok(())
    }

    /// The rows, and how many the statement affected.
    pub fn finish(self) -> (Rows, u64) {
        (self.rows, self.affected)
    }
}

/// Queues the requests that bind and run the statement that was parsed last.
pub fn queue_run(wire: &mut Wire, texts: &[Option<String>], formats: &[i16]) -> Result<(), BranchError> {
    frontend::bind(
        "",
        "",
        None,
        texts,
        |text, out| {
            out.extend_from_slice(text.as_deref().unwrap_or_default().as_bytes());
            Ok(if text.is_some() { IsNull::No } else { IsNull::Yes })
        },
        formats.iter().copied(),
        &mut wire.output,
    )
    .map_err(|_| BranchError::new(ErrorKind::Rejected, "the statement has too many parameters"))?;
    Ok(frontend::execute("", 0, &mut wire.output)?)
}

impl Connection {
    /// Queues a client's statement for [`Connection::read_description`]. An OID of 0 leaves a parameter's type to the server.
    pub fn send_parse(&mut self, sql: &str, oids: &[u32]) -> Result<(), BranchError> {
        frontend::parse("", sql, oids.iter().copied(), &mut self.wire.output)?;
        frontend::describe(b'S', "", &mut self.wire.output)?;
        self.wire.send_sync();
        Ok(())
    }

    pub async fn read_description(&mut self, sql: &str) -> Result<Description, BranchError> {
        let mut signature = Signature::default();
        self.wire.read_reply(|message| signature.take(&message).map(drop)).await?;
        let Signature { parameters, columns } = &signature;
        let oids = parameters.iter().chain(columns.iter().map(|(_, oid)| oid)).copied().collect();
        if self.learn_types(oids).await? {
            // A query ends the unnamed statement.
            frontend::parse("", sql, parameters.iter().copied(), &mut self.wire.output)?;
            self.wire.send_sync();
            self.wire.read_reply(|_| Ok(())).await?;
        }
        Ok(Description {
            parameters: parameters.iter().map(|oid| self.types[oid].clone()).collect(),
            columns: columns.iter().map(|(name, oid)| (name.clone(), self.types[oid].clone())).collect(),
            signature,
        })
    }

    /// Runs the statement that was described last. Returns its rows, and how many it affected.
    pub async fn run(
        &mut self,
        described: &Description,
        texts: &[Option<String>],
    ) -> Result<(Rows, u64), BranchError> {
        queue_run(&mut self.wire, texts, &described.formats())?;
        self.wire.send_sync();
        let mut results = Results::new(described);
        self.wire.read_reply(|message| results.take(&message)).await?;
        Ok(results.finish())
    }

    /// Returns whether that took a query.
    async fn learn_types(&mut self, oids: Vec<u32>) -> Result<bool, BranchError> {
        if self.types.len() > CACHED_TYPES_MAX {
            self.types.clear();
        }
        let mut has_queried = false;
        for oid in oids {
            let std::collections::hash_map::Entry::Vacant(unknown) = self.types.entry(oid) else { continue };
            let built_in = SqlType::built_in(oid);
            has_queried |= built_in.is_none();
            unknown.insert(match built_in {
                Some(built_in) => built_in,
                None => SqlType::look_up(&mut self.wire, oid).await?,
            });
        }
        Ok(has_queried)
    }
}

impl Session for Connection {
    fn open<'a>(
        endpoint: &'a Arc<Endpoint>,
        name: &'a str,
        addresses: &'a [SocketAddr],
    ) -> Answer<'a, Connection> {
        Box::pin(async move {
            let (mut wire, announced) = handshake::open(endpoint, name, addresses).await?;
            let idle_timeout = milliseconds_of(IDLE_TIMEOUT);
            let [process_id, incarnation, stalled, idle_timeout] = wire
                .row(&format!("SELECT pg_backend_pid(), quote_nullable({INCARNATION}), {STALLED_SESSIONS}, {idle_timeout}"))
                .await?;
            if stalled.parse().is_ok_and(|count: u32| count >= STALLED_SESSIONS_MAX) {
                return Err(BranchError::unavailable(format_args!(
                    "{stalled} commits are waiting for a synchronous standby"
                )));
            }
            let is_behind_pooler = process_id != announced.to_string();
            Ok(Connection {
                position: if wire.execute(&format!("SELECT {POSITION}")).await.is_ok() {
                    POSITION
                } else {
                    "NULL"
                },
                incarnation: if is_behind_pooler { INCARNATION.to_owned() } else { incarnation },
                wire,
                is_behind_pooler,
                idle_timeout_ms: idle_timeout.parse().unwrap_or(0),
                has_swept: false,
                descriptions: Descriptions::default(),
                has_listing: [false; 2],
                types: HashMap::new(),
                scales: ScaleCache::new(),
            })
        })
    }

    fn is_writable(&mut self) -> Answer<'_, bool> {
        Box::pin(async move {
            let [is_standby, read_only] =
                self.wire.row("SELECT pg_is_in_recovery(), current_setting('transaction_read_only')").await?;
            if is_standby == "t" {
                return Err(BranchError::unavailable(
                    "the server is a standby; register the primary, or all hosts",
                ));
            }
            Ok(read_only == "off")
        })
    }
}

impl Catalog for Connection {
    const DIALECT: Dialect = Dialect::Postgres;

    fn scales<'a>(&'a mut self, table: &'a str) -> Answer<'a, Scales> {
        Box::pin(async move {
            // Without `information_schema`, which an administrator may have closed.
            let sql = format!(
                "SELECT attname, CASE WHEN atttypid = 'money'::regtype THEN scale(0::money::numeric) \
                 WHEN base IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) THEN 0 \
                 WHEN base = 'numeric'::regtype AND modifier >= 0 THEN (modifier - 4) & 65535 END \
                 FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_type t ON t.oid = atttypid, \
                 LATERAL (SELECT coalesce(nullif(typbasetype, 0), atttypid) AS base, greatest(atttypmod, typtypmod) AS modifier) resolved \
                 WHERE attrelid = to_regclass({}) AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
                literal(table)
            );
            Ok(self
                .wire
                .rows(&sql)
                .await?
                .into_iter()
                .map(|[name, scale]| (name, scale.parse().ok().map(Scale::Fixed)))
                .collect())
        })
    }

    fn cache(&mut self) -> &mut ScaleCache {
        &mut self.scales
    }
}
