//! The few packets of ZooKeeper's protocol that the suite needs.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context, ensure};
use cluster::http;

const CREATE: i32 = 1;
const EXISTS: i32 = 3;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
const NO_NODE: i32 = -101;
const ALL_PERMISSIONS: i32 = 31;

/// Where a reply has its error, after the request's number and the zxid, and where a `Stat` behind that has its version.
const ERROR_OFFSET: usize = 12;
const VERSION_OFFSET: usize = 48;

pub(super) struct Session(TcpStream);

impl Session {
    pub fn open(address: SocketAddr) -> anyhow::Result<Session> {
        let mut session = Session(http::connect(address)?);
        session.exchange(&handshake())?;
        Ok(session)
    }

    pub fn create(&mut self, name: &str) -> anyhow::Result<()> {
        self.call(&create(name)).map(drop)
    }

    pub fn has(&mut self, name: &str) -> anyhow::Result<bool> {
        self.call(&request(SYNC, name, &[]))?;
        let error = number_at(&self.exchange(&request(EXISTS, name, &[0]))?, ERROR_OFFSET)?;
        ensure!(matches!(error, 0 | NO_NODE), "the error is {error}");
        Ok(error == 0)
    }

    /// Writes a node without a condition, and returns its new version.
    pub fn raise_version(&mut self, name: &str) -> anyhow::Result<u64> {
        let reply = self.call(&request(SET_DATA, name, &numbers(&[0, -1])))?;
        Ok(number_at(&reply, VERSION_OFFSET)?.try_into()?)
    }

    fn call(&mut self, packet: &[u8]) -> anyhow::Result<Vec<u8>> {
        let reply = self.exchange(packet)?;
        let error = number_at(&reply, ERROR_OFFSET)?;
        ensure!(error == 0, "the error is {error}");
        Ok(reply)
    }

    fn exchange(&mut self, packet: &[u8]) -> anyhow::Result<Vec<u8>> {
        self.0.write_all(packet)?;
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let mut reply = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut reply)?;
        Ok(reply)
    }
}

/// Asks for a new session that outlasts a freeze.
pub(super) fn handshake() -> Vec<u8> {
    // Version, last zxid, timeout, session id, and an empty password of 16 bytes.
    with_length(&numbers(&[0, 0, 0, 30_000, 0, 0, 16, 0, 0, 0, 0]))
}

/// Creates a persistent node without data, which anybody may use.
pub(super) fn create(name: &str) -> Vec<u8> {
    let rest =
        [numbers(&[0, 1, ALL_PERMISSIONS]), with_length(b"world"), with_length(b"anyone"), numbers(&[0])];
    request(CREATE, name, &rest.concat())
}

fn request(opcode: i32, name: &str, rest: &[u8]) -> Vec<u8> {
    with_length(&[&numbers(&[1, opcode]), &with_length(format!("/{name}").as_bytes()), rest].concat())
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn numbers(numbers: &[i32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn number_at(reply: &[u8], offset: usize) -> anyhow::Result<i32> {
    let bytes = reply.get(offset..).and_then(<[u8]>::first_chunk).context("the reply is too short")?;
    Ok(i32::from_be_bytes(*bytes))
}
