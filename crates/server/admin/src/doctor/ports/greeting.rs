//! For each protocol, a request that needs no login and no quorum, and changes nothing.

use std::io;
use std::net::IpAddr;

use api_types::member_status::AdvertisedPort;
use tls::Tls;
use tls::rustls::ClientConnection;
use tls::rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Judges the first bytes of an answer. A refusal in the right protocol counts too.
type IsAnswer = fn(&[u8; 4]) -> bool;

/// The types of TLS records.
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;

/// Returns whether the port has answered in its protocol, or `false` if that cannot be tested.
///
/// # Errors
/// The connection ends without an answer, or something else answers.
pub async fn exchange(stream: &mut TcpStream, port: &AdvertisedPort) -> io::Result<bool> {
    let Some((request, mut is_answer)) = plain(&port.serves) else { return Ok(false) };
    if port.is_tls {
        // The port may want a client certificate from a CA of its own, so the handshake is only begun.
        let hello = client_hello(super::host(&port.address), stream.peer_addr()?.ip())?;
        stream.write_all(&hello).await?;
        is_answer = |start| matches!(start, [ALERT | HANDSHAKE, 3, ..]);
    } else {
        stream.write_all(request).await?;
    }
    let mut start = [0; 4];
    match stream.read_exact(&mut start).await {
        Ok(_) if is_answer(&start) => Ok(true),
        Ok(_) => {
            Err(io::Error::other(format!("another protocol answers, with \"{}\"", start.escape_ascii())))
        }
        // It may expect a PROXY protocol header from this machine.
        Err(_) if port.serves == "gateway" => Ok(false),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(io::Error::other("it closes them without an answer"))
        }
        Err(error) => Err(error),
    }
}

fn plain(serves: &str) -> Option<(&'static [u8], IsAnswer)> {
    match serves {
        "etcd" | "consul.node" => Some((b"GET /version HTTP/1.0\r\n\r\n", |start| start == b"HTTP")),
        // Malformed, so that no route takes it to a backend.
        "gateway" => Some((b"(althing doctor)\r\n\r\n", |start| start == b"HTTP")),
        "redis" | "eventual" => Some((b"QUIT\r\n", |start| matches!(start[0], b'+' | b'-'))),
        "memcached" => Some((b"version\r\n", |start| matches!(start, b"VERS" | b"CLIE" | b"SERV" | b"ERRO"))),
        "zookeeper" => Some((b"ruok", |start| start == b"imok")),
        // A length, and a header with the id "dr" and no question.
        "dns" => Some((b"\0\x0cdr\0\0\0\0\0\0\0\0\0\0", |start| start.ends_with(b"dr"))),
        _ => None,
    }
}

fn client_hello(host: &str, ip: IpAddr) -> io::Result<Vec<u8>> {
    let options = tls::Options { skips_verification: true, ..tls::Options::default() };
    let config = Tls::dialing(options).map_err(io::Error::other)?.latest();
    let name = ServerName::try_from(host.to_owned()).unwrap_or(ip.into());
    let mut hello = Vec::new();
    ClientConnection::new(config, name).map_err(io::Error::other)?.write_tls(&mut hello)?;
    Ok(hello)
}
