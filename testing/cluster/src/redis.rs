//! A plain RESP2 client that never retries, so that a test knows exactly what was acknowledged.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A server's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A null string or array.
    Null,
    /// A simple or bulk string, or an integer.
    Text(String),
    /// An error.
    Error(String),
    /// An array, a push, or the keys and values of a map.
    List(Vec<Reply>),
}

impl Reply {
    /// The reply's words, with `nil` for null.
    pub fn flat(&self) -> String {
        match self {
            Reply::Null => "nil".to_owned(),
            Reply::Text(text) | Reply::Error(text) => text.clone(),
            Reply::List(items) => items.iter().map(Reply::flat).collect::<Vec<_>>().join(" "),
        }
    }
}

/// One connection.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// # Errors
    /// Nobody listens on this port of the loopback interface.
    pub fn open(port: u16) -> anyhow::Result<Connection> {
        Connection::to(SocketAddr::from(([127, 0, 0, 1], port)))
    }

    /// # Errors
    /// Nobody listens at this address.
    pub fn to(address: SocketAddr) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Connection::over(stream))
    }

    /// Uses a socket as it is.
    pub fn over(stream: TcpStream) -> Connection {
        Connection(BufReader::new(stream))
    }

    /// Sends commands in one write.
    ///
    /// # Errors
    /// The connection is broken; likewise below.
    pub fn send<'a>(&mut self, commands: impl IntoIterator<Item = Vec<&'a str>>) -> anyhow::Result<()> {
        let mut bytes = Vec::new();
        for args in commands {
            write!(bytes, "*{}\r\n", args.len())?;
            args.iter().try_for_each(|arg| write!(bytes, "${}\r\n{arg}\r\n", arg.len()))?;
        }
        Ok(self.0.get_mut().write_all(&bytes)?)
    }

    /// Sends commands whose arguments have no spaces.
    pub fn send_lines(&mut self, lines: &[impl AsRef<str>]) -> anyhow::Result<()> {
        self.send(lines.iter().map(|line| line.as_ref().split(' ').collect()))
    }

    /// Reads one reply.
    pub fn read(&mut self) -> anyhow::Result<Reply> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let (kind, rest) = line
            .strip_suffix("\r\n")
            .and_then(|line| line.split_at_checked(1))
            .context("the connection was closed")?;
        Ok(match kind {
            "+" | ":" => Reply::Text(rest.to_owned()),
            "-" => Reply::Error(rest.to_owned()),
            _ if rest == "-1" => Reply::Null,
            "*" | ">" | "%" => {
                let items = rest.parse::<usize>()? * if kind == "%" { 2 } else { 1 };
                Reply::List((0..items).map(|_| self.read()).collect::<anyhow::Result<_>>()?)
            }
            _ => {
                let mut bytes = vec![0; rest.parse::<usize>()? + 2];
                self.0.read_exact(&mut bytes)?;
                Reply::Text(String::from_utf8_lossy(&bytes[..bytes.len() - 2]).into_owned())
            }
        })
    }

    /// Reads a reply that must not be an error, and returns its words.
    pub fn read_text(&mut self) -> anyhow::Result<String> {
        match self.read()? {
            Reply::Error(error) => bail!(error),
            reply => Ok(reply.flat()),
        }
    }

    /// Runs a command that must succeed.
    pub fn call(&mut self, line: &str) -> anyhow::Result<String> {
        self.send_lines(&[line])?;
        self.read_text().with_context(|| format!("`{line}`"))
    }

    /// Checks how a command's reply, or its error, begins.
    pub fn expect(&mut self, line: &str, expected: &str) -> anyhow::Result<()> {
        self.send_lines(&[line])?;
        let found = self.read()?.flat();
        ensure!(found.starts_with(expected), "`{line}` answered {found:?}, not {expected:?}");
        Ok(())
    }

    /// A field of `INFO`.
    pub fn info(&mut self, field: &str) -> anyhow::Result<String> {
        let info = self.call("info")?;
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.map(str::to_owned).with_context(|| format!("INFO has no {field}"))
    }
}
