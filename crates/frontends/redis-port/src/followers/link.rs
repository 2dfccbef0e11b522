//! A connection after its `PSYNC`: sends the snapshot and the stream, reads acknowledgements, and ends when the follower must go.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use budget::memory::{Buffer, View};
use redis_machine::args::is;
use redis_machine::replication::{Cursor, Lost, Read, StreamGuard, Unsupported};
use redis_machine::{FollowerSnapshot, parse_i64, table};
use redis_store::RunError;
use serving::{Stream, spawn_blocking};
use sim_hooks::planted;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};
use types::sync::lock;

use super::admission::Identity;
use super::handshake::{Opening, Start};
use super::{Follower, Followers};
use crate::client::Mail;
use crate::parser::{Limits, Parser};
use crate::session::Session;

/// A follower that takes nothing or says nothing for this long is gone. It is Redis' `repl-timeout`.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Between two looks at a follower that is not reading, and between two signs of life before a snapshot.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest command that a follower has reason to send.
const INPUT_BYTES_MAX: usize = 1024;

/// Why a follower's connection ends.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("{0}")]
    Broken(#[from] io::Error),
    #[error("it needs a new copy: {0}")]
    Lost(#[from] Lost),
    #[error("{0}")]
    Unsupported(#[from] Unsupported),
    #[error("its registration as the fallback has changed")]
    NewRegistration,
    #[error("its registration as the fallback cannot be checked: {0}")]
    UnknownRegistration(#[from] RunError),
    #[error("it has been silent for {SILENCE_MAX:?}")]
    Silent,
    #[error("it has sent something that is no command")]
    Malformed,
    #[error("its user may no longer follow")]
    Denied,
    #[error("this member's replica is cut off or was replaced")]
    Gap,
    #[error("this member is primary of other slots now")]
    NewSlots,
    #[error("it was killed, or the port is closing")]
    Closed,
}

/// Serves a follower until it has to go. `input` is what it has sent after its `PSYNC`.
pub(crate) async fn serve(session: &mut Session, stream: &mut Box<dyn Stream>, input: Vec<u8>, start: Start) {
    let Start { follower, opening, cursors, acknowledges } = start;
    let (hub, address) = (session.hub.clone(), session.client.address);
    let _attachment = hub.followers.attach(&follower);
    session.client.profile().is_follower = true;
    let (id, resumes) = (follower.id, matches!(opening, Opening::Missed(_)));
    tracing::info!(keyspace = hub.name, %address, user = &*session.login.user(), %id, resumes, "a follower has connected");
    let (reader, writer) = tokio::io::split(stream);
    let guard = StreamGuard::new(follower.identity.limits.clone());
    planted!(FollowerGetsUnknownCommand => let guard = None);
    let sender = Sender { guard, writer, followers: &hub.followers, follower: &follower, cursors, turn: 0 };
    let Err(end) = tokio::select! {
        biased;
        end = supervise(session, &follower, acknowledges) => end,
        end = receive(reader, input, &hub.followers, &follower) => end,
        end = sender.run(opening, acknowledges) => end,
    };
    tracing::info!(keyspace = hub.name, %address, "a follower's connection has ended: {end}");
    let Identity { host, port, registration, .. } = &follower.identity;
    // A tool names no port, and does not come back by itself.
    let is_plain_server = registration.is_none() && *port != 0;
    if is_plain_server && hub.keyspaces.stored_catalog().is_ok_and(|(_, it)| it.keyspace(&hub.name).is_none())
    {
        hub.followers.orphans.add(&hub.name, format!("{host}:{port}"), address.ip());
    }
}

async fn supervise(
    session: &mut Session,
    follower: &Follower,
    acknowledges: bool,
) -> Result<Infallible, End> {
    let led = session.hub.primary_shards(&session.shards);
    let spec = table().named(if acknowledges { &b"psync"[..] } else { b"sync" }).ok_or(End::Denied)?;
    let is_gap =
        |mail: &Mail| matches!(mail, Mail::Gap(shard) if follower.parts.iter().any(|it| it.shard == *shard));
    loop {
        timeout(CHECK_INTERVAL, poll_fn(|cx| session.client.poll_mail(cx, &mut None))).await.ok();
        if session.client.is_closed() {
            return Err(End::Closed);
        }
        if session.client.take_mail(|_| true).iter().any(is_gap) {
            return Err(End::Gap);
        }
        session.login.refresh();
        session.login.check_contact().map_err(|_| End::Denied)?;
        session.login.grant.check(spec, &[]).map_err(|_| End::Denied)?;
        let registration = &follower.identity.registration;
        if registration.is_some() && session.hub.fallback_record().await?.server != *registration {
            return Err(End::NewRegistration);
        }
        // A tool that follows every primary then looks at the cluster again. A server resumes with the shards that it has.
        if acknowledges && registration.is_none() && session.hub.primary_shards(&session.hub.shards()) != led
        {
            return Err(End::NewSlots);
        }
        let progress = lock(&follower.progress);
        if acknowledges && progress.is_online && progress.heard.elapsed() > SILENCE_MAX {
            return Err(End::Silent);
        }
    }
}

/// Notes `REPLCONF ACK`. Anything else only shows that the follower is alive, as the empty lines do that it sends while it loads.
async fn receive(
    mut reader: impl AsyncRead + Unpin,
    mut input: Vec<u8>,
    followers: &Followers,
    follower: &Follower,
) -> Result<Infallible, End> {
    let mut parser = Parser::default();
    loop {
        while let Some(len) =
            parser.parse(&mut input, Limits::UpTo(INPUT_BYTES_MAX)).map_err(|_| End::Malformed)?
        {
            if let [name, option, offset, ..] = Vec::from_iter(parser.arguments(&input))[..]
                && is(name, "replconf")
                && is(option, "ack")
            {
                let offset = parse_i64(offset).ok_or(End::Malformed)?;
                lock(&follower.progress).acknowledged = Some(u64::try_from(offset).unwrap_or(0));
                followers.attached.send_modify(|_| {});
            }
            input.drain(..len);
        }
        input.reserve(INPUT_BYTES_MAX);
        if reader.read_buf(&mut input).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it has disconnected").into());
        }
        lock(&follower.progress).heard = Instant::now();
    }
}

struct Sender<'a, W> {
    guard: Option<StreamGuard>,
    writer: W,
    followers: &'a Followers,
    follower: &'a Follower,
    cursors: Vec<Cursor>,
    /// The cursor that is read next.
    turn: usize,
}

impl<W: AsyncWrite + Unpin> Sender<'_, W> {
    async fn run(mut self, opening: Opening, acknowledges: bool) -> Result<Infallible, End> {
        match opening {
            Opening::Missed(mut bytes) => {
                let _held = Buffer::of(bytes.len());
                lock(&self.follower.progress).sent.push(0, bytes.len() as u64);
                self.send_commands(&mut bytes).await?;
            }
            Opening::Snapshot { data, has_end_mark: true } => {
                self.send_with_end_mark(data, acknowledges).await?
            }
            Opening::Snapshot { data, has_end_mark: false } => self.send_with_length(data).await?,
        }
        {
            let mut progress = lock(&self.follower.progress);
            (progress.is_online, progress.heard) = (true, Instant::now());
        }
        let mut bytes = Vec::new();
        loop {
            poll_fn(|cx| self.poll_read(cx, &mut bytes)).await?;
            self.send_commands(&mut bytes).await?;
            bytes.clear();
        }
    }

    /// WithinLimits: the follower gets what comes before a command that it cannot run, and is then cut off.
    async fn send_commands(&mut self, bytes: &mut Vec<u8>) -> Result<(), End> {
        let checked = self.guard.as_mut().map_or(Ok(()), |guard| guard.check(bytes));
        self.write(bytes).await?;
        Ok(checked.inspect_err(|reason| self.followers.note_refusal(&self.follower.identity, reason))?)
    }

    /// Reads the shards in turn. It leaves one only between two entries, so that no transaction is split.
    fn poll_read(&mut self, cx: &Context<'_>, bytes: &mut Vec<u8>) -> Poll<Result<(), Lost>> {
        for _ in 0..self.cursors.len() {
            let (part, read) = (self.turn, self.cursors[self.turn].poll_read(cx, bytes)?);
            if read != Poll::Ready(Read::PartOfEntry) {
                self.turn = (part + 1) % self.cursors.len();
            }
            if read.is_ready() {
                lock(&self.follower.progress).sent.push(part, bytes.len() as u64);
                return Poll::Ready(Ok(()));
            }
        }
        Poll::Pending
    }

    async fn send_with_end_mark(
        &mut self,
        data: View<FollowerSnapshot>,
        acknowledges: bool,
    ) -> Result<(), End> {
        let mark = format!("{:020}{:020}", rand::random::<u64>(), rand::random::<u64>());
        self.write(format!("$EOF:{mark}\r\n").as_bytes()).await?;
        self.send_chunks(data).await?;
        self.write(mark.as_bytes()).await?;
        // It finds the mark only at the end of what has arrived, so the stream waits until it has loaded the file.
        let mut changes = self.followers.attached.subscribe();
        lock(&self.follower.progress).heard = Instant::now();
        while lock(&self.follower.progress).acknowledged.is_none() {
            timeout(CHECK_INTERVAL, changes.changed()).await.ok();
            self.cursors.iter().try_for_each(Cursor::check)?;
            if lock(&self.follower.progress).heard.elapsed() > SILENCE_MAX {
                return if acknowledges { Err(End::Silent) } else { Ok(()) };
            }
        }
        Ok(())
    }

    /// The file is made twice, so that it need not be held.
    async fn send_with_length(&mut self, data: View<FollowerSnapshot>) -> Result<(), End> {
        let (mut chunks, mut len, mut written) = (Chunks::of(&data)?, 0, Instant::now());
        while let Some(chunk) = chunks.next().await? {
            len += chunk.len();
            if written.elapsed() > CHECK_INTERVAL {
                self.write(b"\n").await?;
                written = Instant::now();
            }
        }
        self.write(format!("${len}\r\n").as_bytes()).await?;
        self.send_chunks(data).await
    }

    async fn send_chunks(&mut self, data: View<FollowerSnapshot>) -> Result<(), End> {
        let mut chunks = Chunks::of(&data)?;
        drop(data);
        while let Some(chunk) = chunks.next().await? {
            let _held = Buffer::of(chunk.len());
            self.cursors.iter().try_for_each(Cursor::check)?;
            self.write(&chunk).await?;
        }
        Ok(())
    }

    /// Gives up on a follower that takes nothing, or has fallen out of a backlog meanwhile.
    async fn write(&mut self, mut bytes: &[u8]) -> Result<(), End> {
        let mut progressed = Instant::now();
        while !bytes.is_empty() {
            match timeout(CHECK_INTERVAL, self.writer.write(bytes)).await {
                Ok(Ok(0)) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                Ok(written) => (bytes, progressed) = (&bytes[written?..], Instant::now()),
                Err(_) if progressed.elapsed() > SILENCE_MAX => return Err(End::Silent),
                Err(_) => self.cursors.iter().try_for_each(Cursor::check)?,
            }
        }
        Ok(timeout(SILENCE_MAX, self.writer.flush()).await.map_err(|_| End::Silent)??)
    }
}

/// Encodes a snapshot beside the threads that serve clients.
struct Chunks(Option<View<Encoder>>);

type Encoder = Box<dyn Iterator<Item = Vec<u8>> + Send>;

impl Chunks {
    fn of(data: &View<FollowerSnapshot>) -> io::Result<Chunks> {
        let encoder: Encoder = Box::new(data.with(|data| data.chunks())?);
        Ok(Chunks(Some(data.sibling(encoder))))
    }

    async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(encoder) = self.0.take() else { return Ok(None) };
        let next = move || encoder.with(Iterator::next).map(|chunk| chunk.map(|chunk| (chunk, encoder)));
        let Some((chunk, encoder)) = spawn_blocking(next).await?? else { return Ok(None) };
        self.0 = Some(encoder);
        Ok(Some(chunk))
    }
}
