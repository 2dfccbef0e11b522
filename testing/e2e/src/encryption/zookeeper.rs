//! Just enough of ZooKeeper's protocol to create a node and read it.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, ensure};

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const NODE_EXISTS: i32 = -110;
const ALL_PERMISSIONS: i32 = 31;
const SESSION_TIMEOUT_MS: i32 = 30_000;

/// A session.
pub struct Session(TcpStream);

impl Session {
    pub fn open(stream: TcpStream) -> anyhow::Result<Session> {
        let mut session = Session(stream);
        // The protocol's version and the last zxid seen; then the timeout, no session's id, and no password.
        session.exchange(
            &[&[0; 12][..], &SESSION_TIMEOUT_MS.to_be_bytes(), &[0; 8], &buffer(&[0; 16])].concat(),
        )?;
        Ok(session)
    }

    /// Creates a persistent node, unless it exists.
    pub fn create(&mut self, path: &str, data: &str) -> anyhow::Result<()> {
        let open_acl =
            [&1_i32.to_be_bytes()[..], &ALL_PERMISSIONS.to_be_bytes(), &buffer(b"world"), &buffer(b"anyone")]
                .concat();
        let request = [buffer(path.as_bytes()), buffer(data.as_bytes()), open_acl, vec![0; 4]].concat();
        let (code, _) = self.call(CREATE, &request)?;
        ensure!([0, NODE_EXISTS].contains(&code), "create failed with code {code}");
        Ok(())
    }

    /// The whole reply, which holds the node's data.
    pub fn get_data(&mut self, path: &str) -> anyhow::Result<String> {
        let (code, reply) = self.call(GET_DATA, &[buffer(path.as_bytes()), vec![0]].concat())?;
        ensure!(code == 0, "getData failed with code {code}");
        Ok(String::from_utf8_lossy(&reply).into_owned())
    }

    /// Returns the error code and the body of the reply.
    fn call(&mut self, operation: i32, request: &[u8]) -> anyhow::Result<(i32, Vec<u8>)> {
        let reply = self.exchange(&[&1_i32.to_be_bytes()[..], &operation.to_be_bytes(), request].concat())?;
        let behind_xid_and_zxid = reply.get(12..).and_then(<[u8]>::split_first_chunk);
        let (code, body) = behind_xid_and_zxid.context("the reply is too short")?;
        Ok((i32::from_be_bytes(*code), body.to_vec()))
    }

    fn exchange(&mut self, request: &[u8]) -> anyhow::Result<Vec<u8>> {
        self.0.write_all(&buffer(request))?;
        let mut len = [0; 4];
        self.0.read_exact(&mut len)?;
        let mut reply = vec![0; u32::from_be_bytes(len) as usize];
        self.0.read_exact(&mut reply)?;
        Ok(reply)
    }
}

/// Bytes behind their length.
fn buffer(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}
