//! Joining a running cluster: a new member fetches the membership and finds its id by its own peer URLs.
//!
//! ```text
//!   joiner ──hello: who are the members?──▶ any member        answer: cluster, membership, who has ever started
//!   own --initial-advertise-peer-urls ──────────────────────▶ its id
//! ```
//!
//! etcd does the same over HTTP (`/members` on the peer port).

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use consensus_dispatch::ProtocolNumber;
use state_machine::Version;
use transport::{
    Address, Frame, Hello, JoinResponse, PeerStream, Purpose, UNSIGNED, VERDICT_LEN, Verdict, VersionReport,
    next_frame, peer_urls, split_version,
};
use types::{NodeId, Wire};

use crate::config::Config;
use crate::errors::JoinError;
use crate::member_file::MemberIdentity;

/// How long a joining member tries in total.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(200);
/// The timeout of each connect, read and write.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// This member's identity, as the cluster reports it.
pub(crate) struct Found {
    pub(crate) identity: MemberIdentity,
    /// Whether it ran before.
    has_run: bool,
}

impl Found {
    /// The identity of a member without data.
    ///
    /// # Errors
    /// [`JoinError::StartedBefore`] if it once had some.
    pub(crate) fn without_data(self) -> Result<MemberIdentity, JoinError> {
        match self.has_run {
            true => Err(JoinError::StartedBefore { id: self.identity.member }),
            false => Ok(self.identity),
        }
    }
}

/// Asks the members in `config.cluster` for this member's identity.
///
/// # Errors
/// [`JoinError`], after a few seconds.
pub(crate) fn discover(config: &Config) -> Result<Found, JoinError> {
    let others = config.cluster.members.iter().filter(|member| member.name != config.name);
    let others: Vec<String> = others.flat_map(|member| member.peer_urls.clone()).collect();
    if others.is_empty() {
        return Err(JoinError::NobodyToAsk);
    }
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    loop {
        let refusal = match ask_all(config, &others) {
            Ok(found) => return Ok(found),
            Err(refusal) => refusal,
        };
        // Retry, because the members that answered may not have applied the addition yet.
        if Instant::now() + PAUSE >= deadline {
            return Err(refusal);
        }
        std::thread::sleep(PAUSE);
    }
}

/// Lazily asks each member in `config.cluster` but `id` for the membership. There may be no response at all: during a bootstrap, one
/// member starts first.
pub(crate) fn ask_other_members(config: &Config, id: NodeId) -> impl Iterator<Item = JoinResponse> {
    let others = config.cluster.members.iter().filter(move |member| member.id != id);
    let answers = others.flat_map(|member| &member.peer_urls).filter_map(|url| ask(config, url).ok());
    answers.filter(|answer| answer.cluster == config.cluster.id)
}

fn ask_all(config: &Config, others: &[String]) -> Result<Found, JoinError> {
    let mut failures = Vec::new();
    let mut unknown_at = None;
    for url in others {
        match ask(config, url) {
            Err(error) => failures.push(format!("{url}: {error}")),
            Ok(answer) => match find_self(config, answer) {
                Err(JoinError::NotAdded { cluster, urls }) => unknown_at = Some((cluster, urls)),
                known => return known,
            },
        }
    }
    Err(match unknown_at {
        Some((cluster, urls)) => JoinError::NotAdded { cluster, urls },
        None => JoinError::NobodyAnswers { tried: failures.join("; ") },
    })
}

/// Finds this member in another member's response, by its peer URLs.
fn find_self(config: &Config, answer: JoinResponse) -> Result<Found, JoinError> {
    let own = config.peer_urls();
    let ids = answer.membership.members.keys();
    let Some(id) = ids.copied().find(|id| peer_urls(&answer.membership, *id) == own) else {
        return Err(JoinError::NotAdded { cluster: answer.cluster, urls: own.join(",") });
    };
    let identity = MemberIdentity {
        cluster: answer.cluster,
        member: id,
        protocol: answer.protocol,
        token: config.cluster.token.clone(),
        is_initial_member: false,
        is_removed: false,
        known: answer.membership,
    };
    Ok(Found { identity, has_run: answer.started.contains(&id) })
}

/// Checks that a member's peer port answers at `url`, and accepts this node's certificate.
///
/// # Errors
/// Nothing answers there, or something else does.
pub fn check_peer_port(config: &Config, url: &str) -> io::Result<()> {
    ask(config, url).map(drop)
}

/// Asks the member at `url` for the membership.
pub(crate) fn ask(config: &Config, url: &str) -> io::Result<JoinResponse> {
    let answer = ask_with_version(config, url)?;
    Ok(JoinResponse { protocol: split_version(answer.protocol).0, ..answer })
}

/// As [`ask`], but the protocol still has the version that the member is bound to.
pub(crate) fn ask_with_version(config: &Config, url: &str) -> io::Result<JoinResponse> {
    let nobody = NodeId(0);
    let hello = Hello {
        purpose: Purpose::AskMembers,
        protocol: ProtocolNumber::default(), // not known yet, and not asked for
        cluster: 0,
        from: nobody,
        to: nobody,
        incarnation: 0,
        signature: UNSIGNED,
    };
    Ok(exchange(config, url, &hello)?.members)
}

/// The answer to a greeting that asks for the members.
pub(crate) struct Answer {
    /// [`Version::UNBOUND`] if the greeting was anonymous.
    pub(crate) supported: Version,
    pub(crate) members: JoinResponse,
    /// Empty unless `supported` is above [`Version::BASE`].
    pub(crate) report: VersionReport,
}

/// Sends a greeting that asks for the members.
pub(crate) fn exchange(config: &Config, url: &str, hello: &Hello) -> io::Result<Answer> {
    let address = Address::of(url).map_err(io::Error::other)?;
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for resolved in address.authority.to_socket_addrs()? {
        let connected = TcpStream::connect_timeout(&resolved, ANSWER_TIMEOUT);
        match connected.and_then(|stream| request_members(&stream, &address, config, hello)) {
            Ok(answer) => return Ok(answer),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn request_members(
    stream: &TcpStream,
    address: &Address,
    config: &Config,
    hello: &Hello,
) -> io::Result<Answer> {
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.set_write_timeout(Some(ANSWER_TIMEOUT))?;
    let mut stream = PeerStream::dial(stream, address, config.peer_tls.as_ref())?;
    stream.write_all(&hello.encode())?;
    let mut verdict = [0; VERDICT_LEN];
    stream.read_exact(&mut verdict)?;
    match Verdict::decode(&verdict).map_err(io::Error::other)? {
        Verdict::Welcome => {}
        refused => return Err(io::Error::other(format!("it answers {refused:?}"))),
    }
    let mut buffer = BytesMut::new();
    let (id, members) = read_answer(&mut stream, &mut buffer)?;
    let supported = Version(u8::try_from(id).unwrap_or(u8::MAX));
    let report = match supported > Version::BASE {
        true => read_answer(&mut stream, &mut buffer)?.1,
        false => VersionReport::default(),
    };
    Ok(Answer { supported, members, report })
}

/// Reads the next frame, which must be an answer. Returns its id and content.
fn read_answer<T: Wire>(stream: &mut impl Read, buffer: &mut BytesMut) -> io::Result<(u64, T)> {
    let mut chunk = [0; 4096];
    loop {
        match next_frame(buffer).map_err(io::Error::other)? {
            Some(Frame::Answer { id, body }) => {
                return Ok((id, T::from_bytes(body).map_err(io::Error::other)?));
            }
            Some(_) => return Err(io::Error::other("it sends something else than an answer")),
            None => match stream.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => buffer.extend_from_slice(&chunk[..count]),
            },
        }
    }
}
