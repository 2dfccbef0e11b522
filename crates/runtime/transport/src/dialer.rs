//! Opens one connection to a peer: TCP, TLS and the greeting, at the first address at which the peer's current process answers.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use consensus_dispatch::ProtocolNumber;
use tls::rustls::Connection;
use types::NodeId;

use crate::address::Address;
use crate::frame::{FrameError, Hello, VERDICT_LEN, Verdict};
use crate::introduction;
use crate::starts::Starts;
use crate::stream::{PeerStream, PeerTls};
use crate::version::{MemberVersion, with_version};

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a peer may take to say whether we are welcome.
pub(crate) const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes unacknowledged for this long end a connection. After a long partition the next dial then succeeds at once, where TCP's own
/// retransmission timer would have backed off to minutes.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(3);

/// Dials one peer for one purpose.
pub(crate) struct Dialer {
    pub(crate) hello: Hello,
    /// Shown in every greeting.
    pub(crate) version: Arc<MemberVersion>,
    pub(crate) starts: Arc<Starts>,
    pub(crate) tls: Option<PeerTls>,
}

/// A connection on which the peer has said welcome.
pub(crate) struct Dialed {
    pub(crate) stream: TcpStream,
    /// Its encryption.
    pub(crate) seal: Option<Box<Connection>>,
    /// The process that has answered, if it says.
    pub(crate) process: Option<u64>,
}

/// Why a connection was not made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error(
        "it belongs to cluster {theirs:x}, we to cluster {ours:x}; check --initial-cluster and the token"
    )]
    OtherCluster { theirs: u64, ours: u64 },
    #[error("it is member {theirs}, not {wanted}; check the peer URLs in --initial-cluster")]
    OtherMember { theirs: NodeId, wanted: NodeId },
    #[error("it says that member {ours} has been removed from the cluster")]
    Removed { ours: NodeId },
    #[error("it runs {theirs}, we run {ours}; start all members with the same --consensus")]
    OtherProtocol { theirs: ProtocolNumber, ours: ProtocolNumber },
    #[error("it knows us by another key than the one in member/key; bring back the right one")]
    OtherKey,
    #[error(
        "it runs a release of althing that is older than the cluster version; install this release there, and restart it"
    )]
    TooOld,
    #[error(
        "it has found another process of member {ours} or of a peer, so this one runs on a copy of that member's disk, or follows a copy; stop the copies"
    )]
    SecondProcess { ours: NodeId },
}

impl Dialer {
    /// Tries `addresses` in turn, and sends `first` on the connection that it returns.
    pub(crate) fn dial(&self, addresses: &[Address], first: &[u8]) -> Result<Dialed, DialError> {
        let no_address = io::Error::new(io::ErrorKind::InvalidInput, "the peer has no address");
        let mut last = DialError::Io(no_address);
        for address in addresses {
            match dial::resolve_blocking(&address.authority) {
                Err(error) => last = error.into(),
                Ok(resolved) => {
                    for resolved in resolved {
                        match self.dial_at(address, resolved, first) {
                            Ok(dialed) => return Ok(dialed),
                            // What a process says that answers is worth more than that another does not.
                            Err(DialError::Io(_)) if !matches!(last, DialError::Io(_)) => {}
                            Err(error) => last = error,
                        }
                    }
                }
            }
        }
        Err(last)
    }

    fn dial_at(&self, address: &Address, resolved: SocketAddr, first: &[u8]) -> Result<Dialed, DialError> {
        let stream = TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        os::set_unacknowledged_timeout(&stream, UNACKNOWLEDGED_TIMEOUT)?;
        stream.set_read_timeout(Some(VERDICT_TIMEOUT))?;
        stream.set_write_timeout(Some(VERDICT_TIMEOUT))?;
        let mut conduit = PeerStream::dial(&stream, address, self.tls.as_ref())?;
        let protocol = with_version(self.hello.protocol, self.version.get());
        conduit.write_all(&Hello { protocol, ..self.hello }.encode())?;
        let verdict = read_verdict(&mut conduit)?;
        // Before the introduction, so that this process believes nothing that a displaced one claims.
        let process = self.judge(verdict)?;
        if let Verdict::Introduce(_) = verdict {
            let greeting = introduction::announce(&mut conduit, &self.starts, &self.hello, resolved.ip())?;
            self.judge(read_verdict(&mut conduit)?).inspect_err(|_| self.starts.release(greeting))?;
        }
        conduit.write_all(first)?;
        let seal = conduit.seal;
        Ok(Dialed { stream, seal, process })
    }

    /// Accepts a verdict that lets the connection go on. Returns the process that it names.
    pub(crate) fn judge(&self, verdict: Verdict) -> Result<Option<u64>, DialError> {
        let Hello { cluster, from, to, protocol, .. } = self.hello;
        Err(match verdict {
            Verdict::Welcome => return Ok(None),
            Verdict::Process(process) | Verdict::Introduce(process) => {
                if !self.starts.is_displaced(to, process) {
                    return Ok(Some(process));
                }
                io::Error::other("another process answers there than the one that is connected").into()
            }
            Verdict::OtherCluster(theirs) => DialError::OtherCluster { theirs, ours: cluster },
            Verdict::OtherMember(theirs) => DialError::OtherMember { theirs, wanted: to },
            Verdict::Removed => DialError::Removed { ours: from },
            Verdict::OtherProtocol(theirs) if theirs == protocol => DialError::TooOld,
            Verdict::OtherProtocol(theirs) => DialError::OtherProtocol { theirs, ours: protocol },
            Verdict::SecondProcess => DialError::SecondProcess { ours: from },
            Verdict::OtherKey => DialError::OtherKey,
            Verdict::NotFollowed => io::Error::other("it has not admitted this process yet").into(),
            Verdict::NoSuchGroup => io::Error::other("it does not run this group").into(),
            Verdict::NotAMember => io::Error::other("it does not know us as a member").into(),
        })
    }
}

fn read_verdict(stream: &mut impl Read) -> Result<Verdict, DialError> {
    let mut verdict = [0; VERDICT_LEN];
    stream.read_exact(&mut verdict).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => {
            io::Error::new(io::ErrorKind::TimedOut, "it accepts the connection, and does not answer")
        }
        _ => error,
    })?;
    Ok(Verdict::decode(&verdict)?)
}
