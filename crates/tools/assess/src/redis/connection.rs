//! A connection to one Redis server that paces its commands, and explains a failed login.

use std::io;

use bytes::BytesMut;
use migrate::{Endpoint, RedisConnection};
use redis_machine::Output;
pub(super) use redis_store::Reply;
use report::failure::Failure;

use crate::pace::{Pace, TIMEOUT, lost, timed, unreachable};

const LOGIN_FORM: &str = "set ALTHING_SOURCE_USER=[USER]:PASSWORD, or use redis://[USER]:PASSWORD@HOST, with special characters percent-encoded";

pub(super) struct Connection {
    pub(super) endpoint: Endpoint,
    /// Whether the server counts our reads as uses of the keys.
    pub(super) touches_keys: bool,
    stream: RedisConnection,
    pace: Pace,
}

impl Connection {
    /// Connects and logs in.
    pub(super) async fn open(endpoint: &Endpoint) -> Result<Connection, Failure> {
        let failed = |error| unreachable(endpoint, "redis", &error);
        let stream = RedisConnection::new(timed(endpoint.connect()).await.map_err(failed)?, TIMEOUT);
        let mut connection =
            Connection { endpoint: endpoint.clone(), touches_keys: true, stream, pace: Pace::default() };
        let mut greeting: Vec<&[u8]> = vec![if endpoint.login.is_empty() { b"PING" } else { b"AUTH" }];
        greeting.extend(endpoint.login.iter().map(|part| &part.expose()[..]));
        check_greeting(endpoint, &connection.exchange(&[greeting]).await.map_err(failed)?[0])?;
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

    /// Waits for the next line of `MONITOR`, or for the first `bytes_max` of it.
    pub(super) async fn read_line(&mut self, bytes_max: u64) -> io::Result<BytesMut> {
        self.stream.read_line(bytes_max as usize).await
    }

    /// Waits for the next message of a subscription.
    pub(super) async fn read_message(&mut self) -> io::Result<Reply> {
        self.stream.read().await
    }

    async fn exchange(&mut self, commands: &[Vec<&[u8]>]) -> io::Result<Vec<Reply>> {
        let mut request = Output::new(false);
        commands.iter().for_each(|command| request.bulks(command.iter().copied()));
        self.stream.exchange(request, commands.len()).await
    }
}

/// The error is never repeated, since it may quote the password.
fn check_greeting(endpoint: &Endpoint, reply: &Reply) -> Result<(), Failure> {
    let Reply::Error(error) = reply else { return Ok(()) };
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
        _ if reply.is_unknown_command() => failure("has AUTH disabled or renamed"),
        _ if error.contains("without any password") || error.contains("no password is set") => {
            failure("has no password").next("leave it out of the URL")
        }
        _ => failure("refuses the login: the user or the password is wrong (WRONGPASS)").next(LOGIN_FORM),
    })
}
