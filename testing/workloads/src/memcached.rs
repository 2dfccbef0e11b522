//! The memcached port, by its text protocol.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context, bail, ensure};

use crate::applications::Counter;
use crate::inserts::{Set, those_below};
use crate::net;

/// An item for each number, whose value and flags are that number.
pub struct Items;

impl Set for Items {
    type Connection = BufReader<TcpStream>;

    fn port(&self) -> &str {
        "memcached"
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<Self::Connection> {
        log_in(BufReader::new(net::connect(address)?))
    }

    fn insert(&self, connection: &mut Self::Connection, number: u64) -> anyhow::Result<()> {
        store(connection, &format!("add item{number} {number}"), &number.to_string())
    }

    fn read(&self, connection: &mut Self::Connection, sent: u64) -> anyhow::Result<BTreeSet<u64>> {
        those_below(sent, |number| {
            connection.get_mut().write_all(format!("get item{number}\r\n").as_bytes())?;
            let head = line(connection)?;
            if head == "END" {
                return Ok(false);
            }
            ensure!(head.starts_with("VALUE"), "get was answered with {head:?}");
            let (value, _end) = (line(connection)?, line(connection)?);
            Ok(head.starts_with(&format!("VALUE item{number} {number} ")) && value == number.to_string())
        })
    }
}

/// `gets`, and then `cas`.
impl Counter for Items {
    fn sell(&self, connection: &mut Self::Connection) -> anyhow::Result<Option<u64>> {
        connection.get_mut().write_all(b"gets tickets\r\n")?;
        let head = line(connection)?;
        let (ticket, command) = if head == "END" {
            (1, "add tickets 0 0 8".to_owned())
        } else {
            let unique = head
                .strip_prefix("VALUE tickets 0 8 ")
                .with_context(|| format!("gets was answered with {head:?}"))?;
            let (sold, _end) = (line(connection)?, line(connection)?);
            (sold.parse::<u64>()? + 1, format!("cas tickets 0 0 8 {unique}"))
        };
        connection.get_mut().write_all(format!("{command}\r\n{ticket:08}\r\n").as_bytes())?;
        match line(connection)?.as_str() {
            "STORED" => Ok(Some(ticket)),
            "EXISTS" | "NOT_STORED" => Ok(None),
            reply => bail!("`{command}` was answered with {reply:?}"),
        }
    }
}

pub(crate) fn log_in(mut connection: BufReader<TcpStream>) -> anyhow::Result<BufReader<TcpStream>> {
    if let Some(token) = net::token() {
        store(&mut connection, "set login 0", &format!("root {token}"))?;
    }
    Ok(connection)
}

/// The value of an item that must exist.
pub fn get(address: SocketAddr, key: &str) -> anyhow::Result<String> {
    let mut connection = Items.connect(address)?;
    connection.get_mut().write_all(format!("get {key}\r\n").as_bytes())?;
    let head = line(&mut connection)?;
    ensure!(head.starts_with("VALUE"), "get was answered with {head:?}");
    line(&mut connection)
}

/// `command` ends with the item's flags.
pub fn store(connection: &mut BufReader<TcpStream>, command: &str, value: &str) -> anyhow::Result<()> {
    connection.get_mut().write_all(format!("{command} 0 {}\r\n{value}\r\n", value.len()).as_bytes())?;
    let reply = line(connection)?;
    ensure!(reply == "STORED", "`{command}` was answered with {reply:?}");
    Ok(())
}

pub(crate) fn line(connection: &mut BufReader<TcpStream>) -> anyhow::Result<String> {
    let mut line = String::new();
    ensure!(connection.read_line(&mut line)? > 0, "the connection was closed");
    Ok(line.trim_end().to_owned())
}
