//! A blocking connection between two members, with or without TLS.
//!
//! After the greetings, `link` and `listen` take over the socket and the TLS state.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustix::net::{RecvFlags, recv};
use tls::Tls;
use tls::rustls::pki_types::ServerName;
use tls::rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use crate::address::Address;

/// The certificates that members know each other by.
#[derive(Clone, Debug)]
pub struct PeerTls {
    /// For those who dial us.
    pub accepting: Arc<Tls<ServerConfig>>,
    /// For those whom we dial.
    pub dialing: Arc<Tls<ClientConfig>>,
}

/// A blocking connection to a peer, with or without TLS.
pub struct PeerStream<'s> {
    stream: &'s TcpStream,
    pub(crate) seal: Option<Box<Connection>>,
}

impl<'s> PeerStream<'s> {
    /// To a member at `address`; the handshake happens with the first bytes.
    ///
    /// # Errors
    /// It wants to be spoken to over TLS, and we have no certificates.
    pub fn dial(
        stream: &'s TcpStream,
        address: &Address,
        tls: Option<&PeerTls>,
    ) -> io::Result<PeerStream<'s>> {
        if !address.is_secure {
            return Ok(PeerStream { stream, seal: None });
        }
        let tls =
            tls.ok_or_else(|| io::Error::other("its URL is https://, and we have no --peer-cert-file"))?;
        let name = ServerName::try_from(address.host().to_owned()).map_err(io::Error::other)?;
        let connection = ClientConnection::new(tls.dialing.latest(), name).map_err(io::Error::other)?;
        Ok(PeerStream { stream, seal: Some(Box::new(connection.into())) })
    }

    /// From somebody who has connected; `tls` if that port is encrypted.
    pub fn accept(stream: &'s TcpStream, tls: Option<&PeerTls>) -> io::Result<PeerStream<'s>> {
        let seal = match tls {
            Some(tls) => {
                let connection = ServerConnection::new(tls.accepting.latest()).map_err(io::Error::other)?;
                Some(Box::new(connection.into()))
            }
            None => None,
        };
        Ok(PeerStream { stream, seal })
    }

    /// Reads on after `last` bytes, but only what has arrived by now: `None` if that is nothing.
    pub(crate) fn read_on(&mut self, buffer: &mut [u8], last: usize) -> io::Result<Option<usize>> {
        let Some(seal) = &mut self.seal else {
            // A socket that gave less than it was asked for is empty.
            return if last < buffer.len() { Ok(None) } else { arrived(Arrived(self.stream).read(buffer)) };
        };
        loop {
            // It holds one record at most, of 16 KiB.
            if let Some(count) = arrived(seal.reader().read(buffer))? {
                return Ok(Some(count));
            }
            if arrived(seal.read_tls(&mut Arrived(self.stream)))?.is_none() {
                return Ok(None);
            }
            seal.process_new_packets().map_err(io::Error::other)?;
        }
    }

    /// The underlying socket.
    pub fn socket(&self) -> &'s TcpStream {
        self.stream
    }
}

/// Puts a failure of TLS into plain words.
fn explained(error: io::Error) -> io::Error {
    match tls::explain(&error) {
        Some(reason) => io::Error::new(error.kind(), reason),
        None => error,
    }
}

/// A socket that is asked for what it has, and not waited for.
struct Arrived<'s>(&'s TcpStream);

impl Read for Arrived<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(recv(self.0, buffer, RecvFlags::DONTWAIT)?.0)
    }
}

/// `None` if nothing has arrived. So it is at the end, which whoever waits next is told.
fn arrived(read: io::Result<usize>) -> io::Result<Option<usize>> {
    match read {
        Ok(0) => Ok(None),
        Ok(count) => Ok(Some(count)),
        Err(error) => match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::Interrupted | ErrorKind::UnexpectedEof => Ok(None),
            _ => Err(error),
        },
    }
}

impl Read for PeerStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(seal) = &mut self.seal else { return (&*self.stream).read(buffer) };
        loop {
            match seal.reader().read(buffer) {
                // Nothing has been decrypted that was not read yet.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Gone without a word: whoever sends whole frames need not care.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                result => return result,
            }
            seal.complete_io(&mut &*self.stream).map_err(explained)?;
        }
    }
}

impl Write for PeerStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(seal) = &mut self.seal else { return (&*self.stream).write(bytes) };
        let written = seal.writer().write(bytes)?;
        while seal.wants_write() || seal.is_handshaking() {
            seal.complete_io(&mut &*self.stream).map_err(explained)?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::mpsc::channel;

    use tls::Options;
    use tls::testing::{Authority, Wish};

    use super::*;

    fn certificates(authority: &Authority) -> PeerTls {
        let options = Options { requires_certificate: true, ..authority.options("n1", Wish::default()) };
        let accepting = Arc::new(Tls::accepting(options.clone()).unwrap());
        PeerTls { accepting, dialing: Arc::new(Tls::dialing(options).unwrap()) }
    }

    /// A record of TLS holds 16 KiB.
    #[sim_test::test]
    fn everything_that_has_arrived_is_read_without_waiting_for_more() {
        let authority = Authority::new();
        for (scheme, tls) in [("http", None), ("https", Some(certificates(&authority)))] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = Address::of(&format!("{scheme}://{}", listener.local_addr().unwrap())).unwrap();
            let (sent, has_sent) = channel();
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let stream = TcpStream::connect(&address.authority).unwrap();
                    let mut conduit = PeerStream::dial(&stream, &address, tls.as_ref()).unwrap();
                    conduit.write_all(&[1]).unwrap();
                    conduit.write_all(&[2; 40_000]).unwrap();
                    sent.send(stream).unwrap();
                });
                let (stream, _) = listener.accept().unwrap();
                let mut conduit = PeerStream::accept(&stream, tls.as_ref()).unwrap();
                conduit.read_exact(&mut [0]).unwrap();
                let _open = has_sent.recv().unwrap();
                let mut buffer = [0; 10_000];
                let mut last = conduit.read(&mut buffer).unwrap();
                let mut total = last;
                while let Some(count) = conduit.read_on(&mut buffer, last).unwrap() {
                    (last, total) = (count, total + count);
                }
                assert_eq!(total, 40_000, "{scheme}");
            });
        }
    }
}
