//! Exchanges messages with PostgreSQL. `postgres-protocol` encodes and decodes them.
//!
//! tokio-postgres would do this too, but it reads a row of any size, takes results only in binary, and keeps named statements
//! in the session, which a transaction pooler cannot serve.

use std::io;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::{
    DataRowBody, ErrorResponseBody, Header, Message, NoticeResponseBody,
};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::xid::hex;

use super::cancel::CancelKey;
use crate::rows::{MESSAGE_BYTES_MAX, too_large};

const UNIQUE_VIOLATION: &str = "23505";

const READ_BYTES: usize = 4096;
/// Buffers that have held more are freed after the reply.
const KEPT_BYTES_MAX: usize = 64 << 10;

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection. Dropping it cancels a running statement, and closes the socket.
pub struct Wire {
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// Sent before the next read.
    pub output: BytesMut,
    /// Requests whose reply has not been read to its end.
    unanswered: usize,
    has_grown: bool,
    /// A closed socket does not end a statement that waits for a lock.
    pub cancel_key: Option<CancelKey>,
    is_committing: bool,
}

impl Drop for Wire {
    fn drop(&mut self) {
        if let Some(key) = self.cancel_key.take().filter(|_| self.unanswered > 0 && !self.is_committing) {
            key.cancel(std::mem::replace(&mut self.stream, Box::new(tokio::io::empty())));
        }
    }
}

impl Wire {
    pub fn new(stream: Box<dyn Stream>) -> Wire {
        let (input, output) = Default::default();
        Wire {
            stream,
            input,
            output,
            unanswered: 0,
            has_grown: false,
            cancel_key: None,
            is_committing: false,
        }
    }

    /// Fails if an earlier exchange broke off, since its reply would be taken for the next one's.
    pub fn check_idle(&self) -> Result<(), BranchError> {
        match self.unanswered == 0 && self.output.is_empty() {
            true => Ok(()),
            false => Err(BranchError::unavailable("the connection broke off in a statement")),
        }
    }

    /// Queues statements of our own.
    pub fn send_query(&mut self, sql: &str) -> io::Result<()> {
        self.unanswered += 1;
        frontend::query(sql, &mut self.output)
    }

    /// Ends a request of the extended protocol.
    pub fn send_sync(&mut self) {
        self.unanswered += 1;
        frontend::sync(&mut self.output);
    }

    /// Runs statements of our own.
    pub async fn execute(&mut self, sql: &str) -> Result<(), BranchError> {
        self.rows::<0>(sql).await.map(drop)
    }

    /// Runs a commit. It is never cancelled, since that would make it visible before the synchronous standbys have it.
    pub async fn commit(&mut self, sql: &str) -> Result<(), BranchError> {
        self.is_committing = true;
        let result = self.execute(sql).await;
        self.is_committing = false;
        result
    }

    /// Sends a last message, and waits until the other side closes the connection.
    pub async fn close(mut self) -> io::Result<()> {
        self.stream.write_all_buf(&mut self.output).await?;
        self.stream.flush().await?;
        self.stream.read(&mut [0]).await.map(drop)
    }

    /// As `execute`, and returns the first row. NULL and what is missing are empty.
    pub async fn row<const N: usize>(&mut self, sql: &str) -> Result<[String; N], BranchError> {
        Ok(self.rows(sql).await?.into_iter().next().unwrap_or([const { String::new() }; N]))
    }

    /// The same with all rows.
    pub async fn rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>, BranchError> {
        self.check_idle()?;
        self.send_query(sql)?;
        self.read_rows().await
    }

    /// The reply to a queued query.
    pub async fn read_rows<const N: usize>(&mut self) -> Result<Vec<[String; N]>, BranchError> {
        let mut rows = Vec::new();
        self.read_reply(|message| {
            if let Message::DataRow(row) = message {
                rows.push(texts(&row)?);
            }
            Ok(())
        })
        .await?;
        Ok(rows)
    }

    /// Reads one reply. If `take` fails, the rest stays unread and the connection is of no more use.
    pub async fn read_reply(
        &mut self,
        mut take: impl FnMut(Message) -> Result<(), BranchError>,
    ) -> Result<(), BranchError> {
        let mut result = Ok(());
        loop {
            match self.receive().await {
                Ok(Message::ReadyForQuery(_)) => break,
                Ok(Message::ErrorResponse(body)) => result = Err(server_error(&body)),
                Ok(Message::NoticeResponse(body)) if is_unreplicated(&body) => {
                    result =
                        Err(BranchError::unavailable("the wait for a synchronous standby was cancelled"));
                }
                Ok(message) => take(message)?,
                Err(error) => return result.and(Err(error)),
            }
        }
        self.unanswered = self.unanswered.saturating_sub(1);
        if std::mem::take(&mut self.has_grown) {
            (self.input, self.output) = (BytesMut::from(&self.input[..]), BytesMut::new());
        }
        result
    }

    pub async fn receive(&mut self) -> Result<Message, BranchError> {
        if !self.output.is_empty() {
            self.has_grown |= self.output.len() > KEPT_BYTES_MAX;
            self.stream.write_all_buf(&mut self.output).await?;
            self.stream.flush().await?;
        }
        loop {
            let length = Header::parse(&self.input)?.map_or(0, |header| header.len() as usize);
            if length > MESSAGE_BYTES_MAX {
                return Err(too_large());
            }
            self.has_grown |= length > KEPT_BYTES_MAX;
            if let Some(message) = Message::parse(&mut self.input)? {
                return Ok(message);
            }
            self.input.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(BranchError::unavailable("connection closed"));
            }
        }
    }
}

pub fn values(row: &DataRowBody) -> io::Result<Vec<Option<&[u8]>>> {
    row.ranges().map(|range| Ok(range.map(|range| &row.buffer()[range]))).collect()
}

/// A row of a statement of our own. NULL and what is missing are empty.
pub fn texts<const N: usize>(row: &DataRowBody) -> io::Result<[String; N]> {
    let mut values = values(row)?.into_iter();
    Ok([(); N].map(|()| String::from_utf8_lossy(values.next().flatten().unwrap_or_default()).into_owned()))
}

/// Text for a statement of our own, in a form that no setting of the session reads differently.
pub fn literal(text: &str) -> String {
    format!("convert_from(decode('{}', 'hex'), 'UTF8')", hex(text.as_bytes()))
}

/// A commit whose wait is cancelled succeeds, with only this warning. Its text depends on the locale, and its routine does not.
fn is_unreplicated(notice: &NoticeResponseBody) -> bool {
    notice
        .fields()
        .any(|field| Ok(field.type_() == b'R' && field.value_bytes() == b"SyncRepWaitForLSN"))
        .unwrap_or(false)
}

pub fn server_error(body: &ErrorResponseBody) -> BranchError {
    let field = |code: u8| {
        let found = body.fields().find(|field| Ok(field.type_() == code)).ok().flatten();
        found.map(|field| String::from_utf8_lossy(field.value_bytes()).into_owned())
    };
    let state = field(b'C').unwrap_or_default();
    let kind = match state.get(..2) {
        _ if state == "55P03" => ErrorKind::Conflict,
        Some("40") => ErrorKind::Conflict,
        Some("08" | "53" | "57") => ErrorKind::Unavailable,
        _ => ErrorKind::Rejected,
    };
    let hint = field(b'H').map(|hint| format!(". {hint}")).unwrap_or_default();
    let message = format!("{} (SQLSTATE {state}){hint}", field(b'M').unwrap_or_default());
    // A marker is unique by itself, so only a key can be there already.
    let id_taken = state == UNIQUE_VIOLATION && field(b's').as_deref() == Some("althing");
    let error = BranchError { sqlstate: Some(state), id_taken, ..BranchError::new(kind, message) };
    match field(b'W')
        .as_deref()
        .and_then(|context| context.rsplit_once("portal parameter $")?.1.split(' ').next())
    {
        Some(number) => error.at(format_args!("parameter {number}")),
        None => error,
    }
}
