//! Sends a dialogue's requests in each protocol, and turns the answers into text. Nothing here is shared with the server's codecs.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::{http, redis};

const TIMEOUT: Duration = Duration::from_secs(8);

pub struct Answer {
    pub text: String,
    /// It is complete and reports no error.
    pub is_success: bool,
}

impl Answer {
    pub fn new(is_success: bool, text: &str) -> Answer {
        Answer { text: Vec::from_iter(text.split_whitespace()).join(" "), is_success }
    }
}

pub fn connect(address: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

pub fn http(address: SocketAddr, request: &str) -> anyhow::Result<Answer> {
    let (target, rest) = request.split_once(" | ").unwrap_or((request, ""));
    let (headers, body): (Vec<_>, Vec<_>) =
        rest.split(" | ").partition(|part| part.starts_with(char::is_uppercase));
    let headers: String = headers.into_iter().flat_map(|header| [header, "\r\n"]).collect();
    let response = http::request(connect(address)?, target, &headers, &body.concat())?;
    let length = response.head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let is_success = response.status == 200 && length == Some(response.body.len());
    Ok(Answer::new(is_success, &format!("{} {}", response.status, response.body)))
}

/// One command in RESP2. The answer is the words of one reply.
pub fn redis(connection: &mut redis::Connection, request: &str, reads: bool) -> anyhow::Result<Answer> {
    if !request.is_empty() {
        connection.send([words(request).collect()])?;
    }
    let reply = if reads { connection.read()? } else { redis::Reply::List(Vec::new()) };
    Ok(Answer::new(!matches!(reply, redis::Reply::Error(_)), &reply.flat()))
}

/// Text or meta commands. A no-op after them marks the end of the answer.
pub fn memcached(stream: &TcpStream, request: &str) -> anyhow::Result<Answer> {
    let answer = raw(stream, &format!("{request}\\nmn\\n"), |text| text.ends_with("MN"))?;
    let text = answer.text.strip_suffix("MN").with_context(|| format!("only `{}` came", answer.text))?;
    Ok(Answer::new(!text.contains("ERROR"), text))
}

/// `connect`, or an opcode and its fields: 32-bit numbers, `true`, `false` and strings. The answer is the error code and the body.
pub fn zookeeper(mut stream: &TcpStream, request: &str) -> anyhow::Result<Answer> {
    let buffer = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
    let field = |word: &str| match (word.parse::<i32>(), word.parse::<bool>()) {
        (Ok(number), _) => number.to_be_bytes().to_vec(),
        (_, Ok(flag)) => vec![flag.into()],
        _ => buffer(word.as_bytes()),
    };
    let fields =
        if request == "connect" { "0 0 0 30000 0 0 16 0 0 0 0 false" } else { &format!("1 {request}") };
    if !request.is_empty() {
        stream.write_all(&buffer(&Vec::from_iter(words(fields).flat_map(field))))?;
    }
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut reply = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut reply)?;
    let number = |at: usize| {
        reply
            .get(at..)
            .and_then(<[u8]>::first_chunk)
            .map(|it| i32::from_be_bytes(*it))
            .context("a short reply")
    };
    if request == "connect" {
        return Ok(Answer::new(false, &format!("timeout {}", number(4)?)));
    }
    let error = number(12)?;
    // A multi reports a full disk as the result of one operation: type -1, not the last, and `QuotaExceeded`. Its header has no error.
    let no_room = Vec::from_iter(["-1", "false", "-125"].into_iter().flat_map(field));
    let is_refused = request.starts_with("14 ") && reply[16..].windows(no_room.len()).any(|it| it == no_room);
    Ok(Answer::new(error == 0 && !is_refused, &format!("{error} {}", printable(&reply[16..]))))
}

/// A name and a numeric record type, over UDP. The answer is the response code, the number of answers, and the records.
pub fn dns(address: SocketAddr, request: &str) -> anyhow::Result<Answer> {
    let (name, kind) = request.split_once(' ').context("no record type")?;
    let mut query = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    query.extend(name.split('.').flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat()));
    query.extend([0, 0, kind.parse()?, 0, 1]);
    let (socket, mut reply) = (UdpSocket::bind("0.0.0.0:0")?, [0; 512]);
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send_to(&query, address)?;
    let (length, _) = socket.recv_from(&mut reply)?;
    ensure!(length >= query.len(), "a short reply");
    let code = reply[3] & 0xf;
    Ok(Answer::new(code == 0, &format!("{code} {} {}", reply[7], printable(&reply[query.len()..length]))))
}

/// Reads until `is_complete`. Without framing, any other answer may have been cut short, so none counts as a success.
pub fn raw(
    mut stream: &TcpStream,
    request: &str,
    mut is_complete: impl FnMut(&str) -> bool,
) -> anyhow::Result<Answer> {
    stream.write_all(&unescape(request)?)?;
    let (mut received, mut buffer, deadline) = (Vec::new(), vec![0; 64 << 10], sim_env::now() + TIMEOUT);
    loop {
        let answer = Answer::new(false, &printable(&received));
        if is_complete(&answer.text) || sim_env::now() > deadline {
            return Ok(answer);
        }
        let Ok(count @ 1..) = stream.read(&mut buffer) else { return Ok(answer) };
        received.extend(&buffer[..count]);
    }
}

/// Splits at spaces, except between single quotes.
pub fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split('\'')
        .enumerate()
        .flat_map(|(index, part)| if index % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
}

pub fn unescape(text: &str) -> anyhow::Result<Vec<u8>> {
    let text = text.replace("\\n", "\r\n").replace("\\0", "\0");
    let mut parts = text.split("\\x");
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let (digits, rest) = part.split_at_checked(2).context("\\x needs two digits")?;
        bytes.push(u8::from_str_radix(digits, 16)?);
        bytes.extend(rest.bytes());
    }
    Ok(bytes)
}

/// Zeros become spaces, and other bytes that are not text `\xHH`.
fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        match byte {
            0 | b'\t' | b'\r' | b'\n' => text.push(' '),
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => text.extend(byte.escape_ascii().map(char::from)),
        }
    }
    text
}
