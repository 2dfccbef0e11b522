//! A look-aside cache, in memcached's text protocol.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::ensure;
use rand::{random_range, random_ratio};
use workloads::net;

use super::{Operation, key_number, value};

const READS_PER_WRITE: usize = 3;
const KEYS_PER_READ_MAX: usize = 20;

pub fn cache(server: SocketAddr) -> anyhow::Result<Operation> {
    let mut connection = BufReader::new(net::connect(server)?);
    Ok(Box::new(move || {
        let (value, ttl) = (value(), if rand::random() { 0 } else { 60 });
        let set = format!("set item:{} 0 {ttl} {}\r\n{value}\r\n", key_number(), value.len());
        call(&mut connection, &set, "STORED")?;
        (0..READS_PER_WRITE).try_for_each(|_| call(&mut connection, &get(), "END"))
    }))
}

/// The port answers a `get` of one key on a shorter path than a `get` of several.
fn get() -> String {
    let count = if random_ratio(1, 8) { random_range(2..=KEYS_PER_READ_MAX) } else { 1 };
    let keys: Vec<String> = (0..count).map(|_| format!("item:{}", key_number())).collect();
    format!("get {}\r\n", keys.join(" "))
}

/// Skips the items of the reply, and checks its last line.
fn call(connection: &mut BufReader<TcpStream>, request: &str, expected: &str) -> anyhow::Result<()> {
    connection.get_mut().write_all(request.as_bytes())?;
    loop {
        let mut line = String::new();
        connection.read_line(&mut line)?;
        if !line.starts_with("VALUE ") {
            ensure!(line.trim_end() == expected, "the reply is {line:?}, not {expected}");
            return Ok(());
        }
        connection.skip_until(b'\n')?;
    }
}
