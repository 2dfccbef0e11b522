//! A client of one Redis server, in RESP2.

use std::io;

use futures_util::future::LocalBoxFuture;
use migrate::{Endpoint, Stream};
use redis_machine::{Output, parse_i64};
use report::failure::Failure;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::assessment::excerpt;
use crate::pace::{Pace, lost, timed, unexpected, unreachable};

const LINE_BYTES_MAX: u64 = 64 << 10;
const READ_BYTES: u64 = 256 << 10;
/// `COMMAND DOCS` nests about half as deep.
const DEPTH_MAX: usize = 32;

const LOGIN_FORM: &str = "redis://[USER]:PASSWORD@HOST, with special characters percent-encoded";

#[derive(Debug)]
pub(super) enum Reply {
    Nil,
    Integer(i64),
    Text(Vec<u8>),
    List(Vec<Reply>),
    /// It may repeat the command's arguments.
    Error(String),
}

pub(super) struct Connection {
    pub(super) endpoint: Endpoint,
    /// Whether the server counts our reads as uses of the keys.
    pub(super) touches_keys: bool,
    stream: BufReader<Box<dyn Stream>>,
    pace: Pace,
}

impl Connection {
    /// Connects and logs in.
    pub(super) async fn open(endpoint: &Endpoint) -> Result<Connection, Failure> {
        let failed = |error| unreachable(endpoint, "redis", &error);
        let stream = BufReader::new(timed(endpoint.connect()).await.map_err(failed)?);
        let mut connection =
            Connection { endpoint: endpoint.clone(), touches_keys: true, stream, pace: Pace::default() };
        let mut greeting: Vec<&[u8]> = vec![if endpoint.login.is_empty() { b"PING" } else { b"AUTH" }];
        greeting.extend(endpoint.login.iter().map(Vec::as_slice));
        if let [Reply::Error(error)] = &connection.exchange(&[greeting]).await.map_err(failed)?[..] {
            check_greeting(endpoint, error)?;
        }
        // Where the server has it, this keeps our reads from deciding what it evicts.
        connection.touches_keys = matches!(connection.call("CLIENT NO-TOUCH ON").await?, Reply::Error(_));
        Ok(connection)
    }

    /// Runs a command whose words are separated by spaces.
    pub(super) async fn call(&mut self, line: &str) -> Result<Reply, Failure> {
        self.call_with(line.split(' ').map(str::as_bytes).collect()).await
    }

    pub(super) async fn call_with(&mut self, command: Vec<&[u8]>) -> Result<Reply, Failure> {
        Ok(self.pipeline(&[command]).await?.pop().unwrap_or(Reply::Nil))
    }

    /// Returns one reply for each command.
    pub(super) async fn pipeline(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Reply>, Failure> {
        let mut pace = std::mem::take(&mut self.pace);
        let replies = pace.run(self.exchange(commands)).await;
        self.pace = pace;
        replies.map_err(|error| lost(&self.endpoint, &error))
    }

    /// Waits for the next line of `MONITOR`, or for the first `bytes_max` of it. Empty if the server has closed the connection.
    pub(super) async fn read_line(&mut self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        (&mut self.stream).take(bytes_max).read_until(b'\n', &mut line).await.map(|_| line)
    }

    /// Waits for the next message of a subscription.
    pub(super) async fn read_message(&mut self) -> io::Result<Reply> {
        self.read(0).await
    }

    async fn exchange(&mut self, commands: &[Vec<&[u8]>]) -> io::Result<Vec<Reply>> {
        let mut request = Output::new(false);
        commands.iter().for_each(|command| request.bulks(command.iter().copied()));
        timed(self.stream.write_all(&request.bytes)).await?;
        timed(self.stream.flush()).await?;
        let mut replies = Vec::new();
        for _ in commands {
            replies.push(self.read(0).await?);
        }
        Ok(replies)
    }

    fn read(&mut self, depth: usize) -> LocalBoxFuture<'_, io::Result<Reply>> {
        Box::pin(async move {
            let line = timed(self.read_line(LINE_BYTES_MAX)).await?;
            let (kind, text) = line.split_first().ok_or(io::ErrorKind::UnexpectedEof)?;
            let text = text.strip_suffix(b"\r\n").ok_or_else(unexpected)?;
            Ok(match (kind, parse_i64(text)) {
                (b'+', _) => Reply::Text(text.to_vec()),
                (b'-', _) => Reply::Error(String::from_utf8_lossy(text).into_owned()),
                (b':', Some(number)) => Reply::Integer(number),
                (b'$' | b'*', Some(..0)) => Reply::Nil,
                (b'$', Some(len)) => Reply::Text(self.read_bulk(len.unsigned_abs()).await?),
                (b'*', Some(count)) if depth < DEPTH_MAX => {
                    let mut items = Vec::new();
                    for _ in 0..count {
                        items.push(self.read(depth + 1).await?);
                    }
                    Reply::List(items)
                }
                _ => return Err(unexpected()),
            })
        })
    }

    async fn read_bulk(&mut self, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while let wanted @ 1.. = (len + 2 - bytes.len() as u64).min(READ_BYTES) {
            if timed((&mut self.stream).take(wanted).read_to_end(&mut bytes)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        bytes.truncate(bytes.len() - 2);
        Ok(bytes)
    }
}

impl Reply {
    /// Empty unless it is a string.
    pub(super) fn bytes(&self) -> &[u8] {
        if let Reply::Text(bytes) = self { bytes } else { &[] }
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(self.bytes()).into_owned()
    }

    /// Empty unless it is an array.
    pub(super) fn items(&self) -> &[Reply] {
        if let Reply::List(items) = self { items } else { &[] }
    }

    pub(super) fn count(&self) -> Option<u64> {
        if let Reply::Integer(number) = self { u64::try_from(*number).ok() } else { None }
    }

    /// Of an array of names and values.
    pub(super) fn field(&self, name: &str) -> &Reply {
        let pair = self.items().chunks_exact(2).find(|pair| pair[0].bytes() == name.as_bytes());
        pair.map_or(&Reply::Nil, |pair| &pair[1])
    }

    pub(super) fn is_unknown_command(&self) -> bool {
        matches!(self, Reply::Error(error) if is_unknown(error))
    }

    /// If this is an error, why the server refuses `command`.
    pub(super) fn refusal(&self, command: &str) -> Option<String> {
        let Reply::Error(error) = self else { return None };
        Some(if error.starts_with("NOPERM") && error.contains("to access") {
            "the user may not read every key".to_owned()
        } else if error.starts_with("NOPERM") {
            format!("the user may not run {command}")
        } else if is_unknown(error) {
            format!("{command} is disabled, renamed, or not in this version")
        } else {
            format!("{command} is refused with \"{}\"", excerpt(error))
        })
    }
}

fn is_unknown(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    error.contains("unknown command") || error.contains("unknown subcommand")
}

/// The error is never repeated, since it may quote the password.
fn check_greeting(endpoint: &Endpoint, error: &str) -> Result<(), Failure> {
    let failure = |what: &str| Failure::new(format_args!("{endpoint} {what}"));
    Err(match (error.split(' ').next().unwrap_or_default(), endpoint.login.is_empty()) {
        ("NOAUTH", true) => failure("needs a password").next(LOGIN_FORM),
        ("DENIED", _) => failure("is in protected mode").next("run this on its own machine"),
        ("LOADING" | "BUSY" | "MASTERDOWN", _) => failure("does not serve now").next("try again later"),
        _ if error.contains("max number of clients") => {
            failure("has too many clients").next("try again later")
        }
        // A server without PING may still answer the rest.
        (_, true) => return Ok(()),
        _ if is_unknown(error) => failure("has AUTH disabled or renamed"),
        _ if error.contains("without any password") || error.contains("no password is set") => {
            failure("has no password").next("leave it out of the URL")
        }
        _ => failure("refuses the login: the user or the password is wrong (WRONGPASS)").next(LOGIN_FORM),
    })
}
