//! As much of a Redis replica as strings, lists and sets need.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context, bail, ensure};

use crate::net;

/// A string is a list of one element, and a set a sorted list.
pub(super) type Data = BTreeMap<String, Vec<String>>;

#[derive(Default)]
pub(super) struct Follower {
    pub(super) data: Data,
    /// The address that it announces.
    name: Option<&'static str>,
    position: Option<Position>,
    /// The journal that it held before each snapshot.
    pub(super) replaced_journals: Vec<Vec<String>>,
    pub(super) resumptions: u64,
    pub(super) faults: Vec<String>,
}

struct Position {
    id: String,
    offset: u64,
}

/// A connection that counts what it reads.
pub(super) struct Link {
    input: BufReader<TcpStream>,
    read_bytes: u64,
}

impl Follower {
    pub(super) fn named(name: &'static str) -> Follower {
        Follower { name: Some(name), ..Follower::default() }
    }

    pub(super) fn offset(&self) -> u64 {
        self.position.as_ref().map_or(0, |position| position.offset)
    }

    /// Resumes at a member, or loads its snapshot.
    pub(super) fn connect(&mut self, address: SocketAddr) -> anyhow::Result<Link> {
        let mut link = Link { input: BufReader::new(net::connect(address)?), read_bytes: 0 };
        if let Some(token) = net::token() {
            link.call(&format!("auth {token}"))?;
        }
        if let Some(name) = self.name {
            link.call(&format!("replconf ip-address {name}"))?;
        }
        let request =
            self.position.as_ref().map_or("? -1".to_owned(), |it| format!("{} {}", it.id, it.offset + 1));
        let reply = link.call(&format!("psync {request}"))?;
        match reply.split(' ').collect::<Vec<_>>()[..] {
            ["+CONTINUE", _] => self.resumptions += 1,
            ["+FULLRESYNC", id, offset] => {
                let file = link.bulk()?;
                let data =
                    read_snapshot(&file).inspect_err(|error| self.faults.push(format!("{error:#}")))?;
                self.replaced_journals
                    .push(std::mem::replace(&mut self.data, data).remove("journal").unwrap_or_default());
                self.position = Some(Position { id: id.to_owned(), offset: offset.parse()? });
                self.check_count();
            }
            _ => bail!(reply),
        }
        Ok(link)
    }

    /// Applies the next command, or the next transaction once all of it has arrived.
    pub(super) fn step(&mut self, link: &mut Link) -> anyhow::Result<()> {
        let (before, mut commands) = (link.read_bytes, vec![link.command()?]);
        while commands[0] == ["MULTI"] && commands[commands.len() - 1] != ["EXEC"] {
            commands.push(link.command()?);
        }
        self.position.as_mut().context("it has no snapshot")?.offset += link.read_bytes - before;
        for command in commands {
            if let Err(error) = apply(&mut self.data, &Vec::from_iter(command.iter().map(String::as_str))) {
                self.faults.push(format!("{command:?}: {error:#}"));
            }
        }
        self.check_count();
        Ok(())
    }

    pub(super) fn acknowledge(&self, link: &mut Link) -> anyhow::Result<()> {
        Ok(link.input.get_mut().write_all(format!("replconf ack {}\r\n", self.offset()).as_bytes())?)
    }

    fn check_count(&mut self) {
        let len = self.data.get("journal").map_or(0, Vec::len);
        let count = self.data.get("count").map_or("0", |count| &count[0]);
        if count != len.to_string() {
            self.faults.push(format!(
                "at offset {}, the count is {count} and the journal has {len} entries",
                self.offset()
            ));
        }
    }
}

fn apply(data: &mut Data, command: &[&str]) -> anyhow::Result<()> {
    let owned = |words: &[&str]| Vec::from_iter(words.iter().map(|word| (*word).to_owned()));
    let (name, key, rest) = match command {
        ["MULTI" | "EXEC" | "PING"] | ["SELECT", "0"] | ["REPLCONF", "GETACK", "*"] => return Ok(()),
        [name, key, rest @ ..] => (name.to_ascii_uppercase(), (*key).to_owned(), rest),
        _ => bail!("no client has caused it"),
    };
    let value = data.entry(key).or_default();
    match (name.as_str(), rest) {
        ("SET", [text] | [text, "PXAT", _]) => *value = owned(&[text]),
        ("DEL", []) => value.clear(),
        ("RPUSH", items) => value.extend(owned(items)),
        // A member has put back what it popped for a client that had left.
        ("LPUSH", [item]) => value.insert(0, (*item).to_owned()),
        ("LPOP", ["1"]) if !value.is_empty() => drop(value.remove(0)),
        ("SADD", members) => {
            value.extend(owned(members));
            value.sort_unstable();
        }
        ("SREM", members) => value.retain(|member| !members.contains(&member.as_str())),
        _ => bail!("it does not fit the data, or a follower could run it differently"),
    }
    data.retain(|_, value| !value.is_empty());
    Ok(())
}

impl Link {
    fn call(&mut self, line: &str) -> anyhow::Result<String> {
        self.input.get_mut().write_all(format!("{line}\r\n").as_bytes())?;
        self.line()
    }

    /// Skips the empty lines before a snapshot.
    fn line(&mut self) -> anyhow::Result<String> {
        let mut line = String::new();
        while line.trim_end().is_empty() {
            line.clear();
            self.read_bytes += self.input.read_line(&mut line)? as u64;
            ensure!(line.ends_with('\n'), "the connection was closed");
        }
        Ok(line.trim_end().to_owned())
    }

    fn length(&mut self, kind: char) -> anyhow::Result<usize> {
        Ok(self.line()?.strip_prefix(kind).context("the stream is out of step")?.parse()?)
    }

    /// Without the line break, which a snapshot lacks.
    fn bulk(&mut self) -> anyhow::Result<Vec<u8>> {
        let mut bytes = vec![0; self.length('$')?];
        self.input.read_exact(&mut bytes)?;
        self.read_bytes += bytes.len() as u64;
        Ok(bytes)
    }

    fn command(&mut self) -> anyhow::Result<Vec<String>> {
        let argument = |link: &mut Link| {
            let bytes = link.bulk()?;
            link.input.read_exact(&mut [0; 2])?;
            link.read_bytes += 2;
            anyhow::Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        (0..self.length('*')?).map(|_| argument(self)).collect()
    }
}

/// Reads the plain forms of an RDB file.
fn read_snapshot(file: &[u8]) -> anyhow::Result<Data> {
    fn take<'a>(rest: &mut &'a [u8], len: usize) -> anyhow::Result<&'a [u8]> {
        rest.split_off(..len).context("the snapshot is cut short")
    }
    fn length(rest: &mut &[u8]) -> anyhow::Result<usize> {
        match take(rest, 1)?[0] {
            first @ ..0x40 => Ok(first.into()),
            first @ ..0x80 => Ok(usize::from(first & 0x3f) << 8 | usize::from(take(rest, 1)?[0])),
            _ => bail!("the snapshot has a length that no client has caused"),
        }
    }
    fn text(rest: &mut &[u8]) -> anyhow::Result<String> {
        let len = length(rest)?;
        Ok(str::from_utf8(take(rest, len)?)?.to_owned())
    }
    const STRING: u8 = 0;
    const LIST: u8 = 1;
    const SET: u8 = 2;
    const EXPIRY: u8 = 252;
    const DATABASE: u8 = 254;
    const END: u8 = 255;
    let (rest, mut data) =
        (&mut file.strip_prefix(b"REDIS0010").context("the snapshot has no header")?, Data::new());
    loop {
        match take(rest, 1)?[0] {
            END => return Ok(data),
            EXPIRY => drop(take(rest, 8)?),
            DATABASE => ensure!(length(rest)? == 0, "the snapshot has another database"),
            STRING => drop(data.insert(text(rest)?, vec![text(rest)?])),
            kind @ (LIST | SET) => {
                let key = text(rest)?;
                let mut items = (0..length(rest)?).map(|_| text(rest)).collect::<anyhow::Result<Vec<_>>>()?;
                if kind == SET {
                    items.sort_unstable();
                }
                data.insert(key, items);
            }
            kind => bail!("the snapshot has a record of type {kind}"),
        }
    }
}
