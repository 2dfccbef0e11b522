//! Reads memcached's statistics, in the text protocol or else in the binary one.

use std::collections::BTreeMap;
use std::io;

use migrate::{Endpoint, Stream};
use report::failure::Failure;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::pace::{lost, timed, unexpected, unreachable};

const LINE_BYTES_MAX: u64 = 8 << 10;
const STATISTICS_MAX: usize = 100_000;

const HEADER_BYTES: usize = 24;
const REQUEST_MAGIC: u8 = 0x80;
const RESPONSE_MAGIC: u8 = 0x81;
const OPCODE_STAT: u8 = 0x10;
const OPCODE_SASL_AUTH: u8 = 0x21;
const STATUS_AUTH_ERROR: u16 = 0x20;

const LOGIN_FORM: &str = "set ALTHING_SOURCE_USER=USER:PASSWORD, or use memcached://USER:PASSWORD@HOST";

pub(super) type Stats = BTreeMap<String, String>;

pub(super) struct Connection {
    endpoint: Endpoint,
    stream: BufReader<Box<dyn Stream>>,
    is_binary: bool,
}

enum Answer {
    Stats(Stats),
    NeedsLogin,
    Refused,
}

struct Packet {
    status: u16,
    key: String,
    value: String,
}

impl Connection {
    /// Connects, logs in if the server demands it, and returns the general statistics too.
    pub(super) async fn open(endpoint: &Endpoint) -> Result<(Connection, Stats), Failure> {
        let failed = |error| unreachable(endpoint, "memcached", &error);
        let attempt = async |is_binary| {
            let stream = BufReader::new(timed(endpoint.connect()).await?);
            let mut connection = Connection { endpoint: endpoint.clone(), stream, is_binary };
            timed(connection.ask("")).await.map(|answer| (connection, answer))
        };
        // With SASL, a server speaks only the binary protocol, and hangs up on text.
        let (mut connection, mut answer) = match attempt(false).await {
            Err(error) if error.kind() != io::ErrorKind::TimedOut => {
                attempt(true).await.map_err(|_| failed(error))?
            }
            result => result.map_err(failed)?,
        };
        // The text protocol logs in with a `set`. That would write to a server that has not asked for a login.
        if let Answer::NeedsLogin = answer {
            let [user, password] = &endpoint.login[..] else {
                return Err(
                    Failure::new(format_args!("{endpoint} needs a user and a password")).next(LOGIN_FORM)
                );
            };
            if !timed(connection.log_in(user.expose(), password.expose())).await.map_err(failed)? {
                let what = format!("{endpoint} refuses the login: the user or the password is wrong");
                return Err(Failure::new(what).next(LOGIN_FORM));
            }
            answer = timed(connection.ask("")).await.map_err(failed)?;
        }
        match answer {
            Answer::Stats(stats) => Ok((connection, stats)),
            _ => Err(Failure::new(format_args!("{endpoint} refuses `stats`, or is no memcached"))),
        }
    }

    /// `None` if the server refuses this group.
    pub(super) async fn stats(&mut self, group: &str) -> Result<Option<Stats>, Failure> {
        match timed(self.ask(group)).await.map_err(|error| lost(&self.endpoint, &error))? {
            Answer::Stats(stats) => Ok(Some(stats)),
            Answer::NeedsLogin | Answer::Refused => Ok(None),
        }
    }

    async fn ask(&mut self, group: &str) -> io::Result<Answer> {
        if self.is_binary {
            self.send_packet(OPCODE_STAT, group.as_bytes(), &[]).await?;
        } else {
            // A server that speaks only the binary protocol would wait for the rest of a header.
            self.send(format!("{:<HEADER_BYTES$}\r\n", format!("stats {group}")).as_bytes()).await?;
        }
        let mut stats = Stats::new();
        for _ in 0..STATISTICS_MAX {
            if self.is_binary {
                match self.read_packet().await? {
                    Packet { status: STATUS_AUTH_ERROR, .. } => return Ok(Answer::NeedsLogin),
                    Packet { status: 1.., .. } => return Ok(Answer::Refused),
                    Packet { key, .. } if key.is_empty() => return Ok(Answer::Stats(stats)),
                    Packet { key, value, .. } => stats.insert(key, value),
                };
            } else {
                match self.read_line().await?.splitn(3, ' ').collect::<Vec<_>>()[..] {
                    ["END"] => return Ok(Answer::Stats(stats)),
                    ["CLIENT_ERROR", "unauthenticated"] => return Ok(Answer::NeedsLogin),
                    ["ERROR" | "CLIENT_ERROR" | "SERVER_ERROR", ..] => return Ok(Answer::Refused),
                    ["STAT", name, ref value @ ..] => stats.insert(name.to_owned(), value.concat()),
                    _ => break,
                };
            }
        }
        Err(unexpected())
    }

    async fn log_in(&mut self, user: &[u8], password: &[u8]) -> io::Result<bool> {
        if self.is_binary {
            self.send_packet(OPCODE_SASL_AUTH, b"PLAIN", &[b"\0", user, b"\0", password].concat()).await?;
            return Ok(self.read_packet().await?.status == 0);
        }
        let header = format!("set login 0 0 {}\r\n", user.len() + 1 + password.len());
        self.send(&[header.as_bytes(), user, b" ", password, b"\r\n"].concat()).await?;
        Ok(self.read_line().await? == "STORED")
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    async fn send_packet(&mut self, opcode: u8, key: &[u8], value: &[u8]) -> io::Result<()> {
        let mut header = [0; HEADER_BYTES];
        header[..2].copy_from_slice(&[REQUEST_MAGIC, opcode]);
        header[2..4].copy_from_slice(&(key.len() as u16).to_be_bytes());
        header[8..12].copy_from_slice(&((key.len() + value.len()) as u32).to_be_bytes());
        self.send(&[&header[..], key, value].concat()).await
    }

    async fn read_line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        match (&mut self.stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned()),
        }
    }

    async fn read_packet(&mut self) -> io::Result<Packet> {
        let mut header = [0; HEADER_BYTES];
        self.stream.read_exact(&mut header).await?;
        let [magic, _, key_high, key_low, extras, _, status_high, status_low, a, b, c, d, ..] = header;
        let len = u32::from_be_bytes([a, b, c, d]);
        if magic != RESPONSE_MAGIC || u64::from(len) > LINE_BYTES_MAX {
            return Err(unexpected());
        }
        let mut body = vec![0; len as usize];
        self.stream.read_exact(&mut body).await?;
        let parts = body
            .get(extras.into()..)
            .and_then(|it| it.split_at_checked(u16::from_be_bytes([key_high, key_low]).into()));
        let (key, value) = parts.ok_or_else(unexpected)?;
        let [key, value] = [key, value].map(|text| String::from_utf8_lossy(text).into_owned());
        Ok(Packet { status: u16::from_be_bytes([status_high, status_low]), key, value })
    }
}
