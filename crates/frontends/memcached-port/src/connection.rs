//! One client: reads its requests, runs them in order, and writes the answers.

mod unanswered;

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::time::Duration;

use budget::memory::{Buffer, refuse_buffer};
use bytes::Bytes;
use etcd_machine::Caller;
use redis_machine::memcached::{Action, Batch, Operation, Reply, Status};
use redis_machine::{Request, Rights};
use redis_store::{Label, rights_from};
use service_kit::{LoginError, Users};
use serving::access_log::Client;
use serving::lifecycle::{ClientLeft, Delay, Received, RoundTimer, WRITE_DROPPED, count_abandoned_writes};
use serving::login::PortAuth;
use serving::{ConnectionDriver, Peer, requests};
use sim_hooks::{knob, reached};

use crate::backend::{Backend, KEYSPACE, Tracing, Unavailable};
use crate::command::{Command, LoneGet, Protocol};
use crate::dump::Dump;
use crate::report;
use crate::stats::{Call, Class, Ending};

/// What the output keeps of its room once it has been sent.
const KEPT_BYTES_MAX: usize = 16 << 10;
/// A batch takes no more requests once it has this many operations.
const BATCH_OPERATIONS: usize = 1024;
/// Nothing more is done for a client until it has read this much, so one that does not read holds little memory.
const OUTPUT_BYTES: usize = 256 << 10;
/// Copying a value of this size takes well under a microsecond.
const BRIEF_VALUE_BYTES: usize = 4 << 10;
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

knob! {
    /// A batch takes no more requests once it has this many bytes.
    const BATCH_BYTES: usize = 1 << 20, simulated: 16..=256;
    /// A larger value is sent from where it is stored.
    const COPIED_BYTES_MAX: usize = 128 << 10, simulated: 0..=16;
}

pub(crate) struct Connection<'c, P> {
    backend: &'c Backend,
    peer: &'c Peer,
    users: Users,
    driver: ConnectionDriver<'c>,
    protocol: P,
    caller: Caller,
    output: Vec<u8>,
    timer: RoundTimer,
    /// The socket has closed. Only writes that ask for no reply are left to run.
    is_closed: bool,
}

/// Whether a connection goes on.
#[derive(PartialEq, Eq)]
enum Flow {
    Continue,
    Close,
}

impl<'c, P: Protocol> Connection<'c, P> {
    pub(crate) fn new(backend: &'c Backend, driver: ConnectionDriver<'c>, peer: &'c Peer) -> Self {
        Connection {
            backend,
            peer,
            users: backend.host.users().on_port(peer),
            driver,
            protocol: P::with_limit(backend.item_bytes()),
            caller: Caller::Nobody,
            output: Vec::new(),
            timer: RoundTimer::default(),
            is_closed: false,
        }
    }

    /// When the member stops, the requests that have arrived are still answered. A connection that `is_refused` is reset.
    pub(crate) async fn run(mut self, is_refused: bool) -> io::Result<()> {
        if is_refused {
            // Clients leave a server for a reset, and not for `SERVER_ERROR` or the end of the stream.
            self.driver.reset_keeping_input();
            return Box::pin(self.run_last_writes()).await;
        }
        self.caller = self.users.certified(self.peer).unwrap_or(Caller::Nobody);
        let is_at_end = self.converse().await?;
        if self.driver.is_stopping() && !self.driver.has_ended() && is_at_end {
            Box::pin(self.driver.close_keeping_input()).await;
            Box::pin(self.run_last_writes()).await?;
        }
        Ok(())
    }

    /// Looked up anew each time, so that a change of roles reaches open connections. `None` if the client must log in first.
    #[inline]
    fn rights(&self) -> Option<Option<Rights>> {
        if !self.users.is_enabled() {
            return Some(None);
        }
        let permissions = self.users.identity(self.caller.clone()).rights_in(KEYSPACE).ok()?;
        Some(permissions.as_ref().map(rights_from))
    }

    /// Returns whether it has run all of its input. After `quit` or a failure, nothing more may run.
    async fn converse(&mut self) -> io::Result<bool> {
        let users = self.users.clone();
        let mut is_new = true;
        loop {
            self.driver.begin_round(self.protocol.has_pending()).await;
            if !users.accounts().is_confirmed() {
                Box::pin(users.accounts().confirm()).await;
            }
            let rights = self.rights();
            if !is_new && rights.as_ref().is_some_and(|rights| self.answer_lone_get(rights.as_ref())) {
                self.driver.expect(0);
                if self.send_and_read().await? == Flow::Close {
                    return Ok(true);
                }
                continue;
            }
            let commands = self.decode(rights.is_none());
            if rights.is_none() && commands.iter().any(|command| matches!(command, Command::Say(_))) {
                users.access_log().denied(self.as_logged(), "memcached", "a command before the login");
            }
            let is_incomplete = commands.is_empty();
            if !is_incomplete
                && std::mem::take(&mut is_new)
                && matches!(&commands[0], Command::Run(operation, _) if operation.is_read())
            {
                // The client's last connection may have been accepted at the same moment, with a `noreply` write. Let that begin first.
                tokio::task::yield_now().await;
            }
            if self.execute(commands.into(), rights.unwrap_or(Some(Rights::default()))).await? == Flow::Close
            {
                return self.flush().await.map(|()| false);
            }
            let missing_bytes =
                if is_incomplete { self.protocol.missing_bytes(self.driver.input()) } else { 0 };
            self.driver.expect(missing_bytes);
            let needs_input =
                is_incomplete || (self.driver.input().is_empty() && !self.protocol.has_pending());
            if needs_input && self.send_and_read().await? == Flow::Close {
                return Ok(true);
            }
        }
    }

    /// Answers the input in a plain call, if it is one `get` that this member's replica can answer now. Otherwise it leaves no trace.
    #[inline]
    fn answer_lone_get(&mut self, rights: Option<&Rights>) -> bool {
        if self.users.accounts().check_contact().is_err() {
            return false;
        }
        let Some(LoneGet { key, format, end }) = self.protocol.lone_get(self.driver.input()) else {
            return false;
        };
        let mut used = Vec::new();
        let answered = self.backend.read_local(self.driver.round(), |state| {
            let (reply, value) = state.item(key, rights, COPIED_BYTES_MAX.get(), &mut used)?;
            if let Some(value_end) = P::write_reply(&format, key, &reply, &mut self.output) {
                self.output.extend_from_slice(value);
                self.output.extend_from_slice(value_end);
            }
            Some((reply.status, value.len()))
        });
        let Some((status, bytes_out)) = answered else { return false };
        reached!("a memcached read is answered in a plain call");
        self.output.extend_from_slice(end);
        self.backend.note_used(used);
        self.backend.share.spend(1, 0);
        match status {
            Status::Denied => {
                self.users.access_log().denied(self.as_logged(), "memcached", Class::Get.label())
            }
            _ => self.users.access_log().read(self.as_logged(), key, 1),
        }
        let duration = self.timer.elapsed(self.driver.round(), bytes_out <= BRIEF_VALUE_BYTES);
        let call = Call { bytes_in: key.len(), bytes_out, ..Call::new(Class::Get, Ending::Answered(status)) };
        self.backend.stats.record(self.sender(), &call, duration, None);
        self.driver.input_mut().clear();
        true
    }

    /// The commands of the complete requests in the input, up to a batch. A login ends it, because it changes the rights.
    fn decode(&mut self, needs_login: bool) -> Vec<Command<P::Format>> {
        let (mut commands, available) = (Vec::new(), self.driver.input().len());
        while commands.len() < BATCH_OPERATIONS
            && (commands.is_empty() || available - self.driver.input().len() < BATCH_BYTES.get())
            && !matches!(commands.last(), Some(Command::LogIn { .. } | Command::Close))
            && self.protocol.decode(self.driver.input_mut(), needs_login, &mut commands)
        {
            if let Some((class, reason)) = self.protocol.take_rejection() {
                let call = Call::new(class, Ending::Rejected(reason));
                self.backend.stats.record(self.sender(), &call, Duration::ZERO, None);
            }
        }
        self.backend.share.spend(commands.len(), available - self.driver.input().len());
        if self.driver.has_left() && !self.is_closed {
            reached!("a client has left the rest of a pipeline during a pause", if !commands.is_empty());
            commands.iter_mut().for_each(drop_if_awaited::<P>);
        }
        commands
    }

    async fn execute(
        &mut self,
        mut commands: VecDeque<Command<P::Format>>,
        rights: Option<Rights>,
    ) -> io::Result<Flow> {
        let (mut replies, mut held) = (Vec::new().into_iter(), Buffer::default());
        while let Some(command) = commands.pop_front() {
            match command {
                Command::Say(bytes) => self.output.extend_from_slice(&bytes),
                Command::Close => return Ok(Flow::Close),
                Command::Run(operation, format) => {
                    if replies.len() == 0 {
                        let awaited_writes = || awaited_writes::<P>((&operation, &format), &commands);
                        let operations =
                            batch((&operation, &format), &commands).map(|(it, _)| it.clone()).collect();
                        let quiet_keys = quietly_written_keys::<P>((&operation, &format), &commands);
                        let mut tracing = Tracing::default();
                        // The quorum may be back by the time that a refusal arrives.
                        let was_out_of_service = !quiet_keys.is_empty() && self.backend.is_out_of_service();
                        let result = self
                            .run_batch(rights.clone(), operations, quiet_keys, awaited_writes, &mut tracing)
                            .await;
                        if let Err(error) = &result
                            && (was_out_of_service || self.backend.is_out_of_service())
                            && self.must_wait((&operation, &format), &commands)
                        {
                            commands.push_front(Command::Run(operation, format));
                            Box::pin(self.wait_for_service(&mut commands, error)).await?;
                            continue;
                        }
                        let operations = batch((&operation, &format), &commands);
                        self.record_batch(operations, result.as_deref().ok(), tracing);
                        match result {
                            Ok(answered) => replies = answered.into_iter(),
                            Err(error) => return Ok(self.fail(&format, &error)),
                        }
                        held.set(replies.as_slice().iter().map(|reply| reply.item.value.len()).sum());
                        if held.is_over_share() {
                            return Ok(self.fail(
                                &format,
                                &Unavailable::of(budget::memory::refuse_buffer("a memcached reply")),
                            ));
                        }
                    }
                    let Some(reply) = replies.next() else {
                        return Ok(self.fail(&format, &Unavailable::of("the operation was not run")));
                    };
                    self.log_access(&operation, &reply);
                    if P::is_meta(&format) {
                        self.backend.stats.meta_commands.add(1);
                    }
                    if P::hides_refusal(&format, &reply) {
                        return Ok(self.fail(&format, &Unavailable::of("out of memory storing object")));
                    }
                    if let Some(end) = P::write_reply(&format, &operation.key, &reply, &mut self.output) {
                        match &reply.item.value[..] {
                            value if value.len() > COPIED_BYTES_MAX.get() => {
                                Box::pin(self.driver.send(&mut self.output, value, WRITE_TIMEOUT)).await?
                            }
                            value => self.output.extend_from_slice(value),
                        }
                        self.output.extend_from_slice(end);
                    }
                }
                Command::Stats(group, format) => {
                    match Box::pin(report::lines(self.backend, self.peer, &group)).await {
                        Ok(lines) => P::write_stats(&format, lines.as_deref(), &mut self.output),
                        Err(error) => return Ok(self.fail(&format, &error)),
                    }
                }
                Command::Dump(format) => {
                    if let Err(error) = Box::pin(self.dump(rights.clone())).await? {
                        return Ok(self.fail(&format, &error));
                    }
                }
                Command::LogIn { user, password, format } => match self.log_in(&user, password).await {
                    Ok(is_accepted) => {
                        self.backend.stats.count_login(is_accepted);
                        P::write_login(&format, is_accepted, &mut self.output);
                    }
                    Err(error) => return Ok(self.fail(&format, &error)),
                },
            }
            if self.output.len() >= OUTPUT_BYTES {
                self.flush().await?;
            }
        }
        Ok(Flow::Continue)
    }

    /// Sends each page before it reads the next, so a dump holds little memory.
    async fn dump(&mut self, rights: Option<Rights>) -> io::Result<Result<(), Unavailable>> {
        let mut dump = Dump::new(rights);
        loop {
            if let Err(error) = self.users.accounts().check_contact() {
                return Ok(Err(Unavailable::of(error)));
            }
            match dump.next_page(self.backend, &mut self.output).await {
                Ok(Some(keys)) => self.users.access_log().read(self.as_logged(), b"", keys as _),
                Ok(None) => break,
                Err(error) => return Ok(Err(error)),
            }
            self.flush().await?;
            // A local replica answers without waiting, so nothing else would give other connections a turn.
            tokio::task::yield_now().await;
        }
        self.output.extend_from_slice(b"END\r\n");
        Ok(Ok(()))
    }

    /// As [`Backend::run`], unless the client gives up on a write while there is no leader, in a long queue, or during a pause.
    async fn run_batch(
        &mut self,
        rights: Option<Rights>,
        operations: Vec<Operation>,
        quiet_keys: Vec<Bytes>,
        awaited_writes: impl FnOnce() -> usize,
        tracing: &mut Tracing,
    ) -> Result<Vec<Reply>, Unavailable> {
        self.users.accounts().check_contact().map_err(Unavailable::of)?;
        if operations.iter().any(|operation| matches!(operation.action, Action::Flush { .. })) {
            self.users.access_log().admit_administration().map_err(Unavailable::of)?;
        }
        let backend = self.backend;
        let first_write = operations.iter().find(|operation| !operation.is_read());
        let class = first_write.map_or(Class::Get, |operation| Class::of(&operation.action));
        let label = Label { operation: class.label(), client: self.peer.address.ip() };
        let is_read = first_write.is_none();
        let request = Request::Memcached(Batch { rights, quota_bytes: 0, operations });
        if is_read
            && let Some(outcome) = backend.read_local(self.driver.round(), |state| state.batch(&request, 0))
        {
            backend.note_used(outcome.used);
            return Ok(outcome.memcached);
        }
        let Request::Memcached(Batch { rights, operations, .. }) = request else {
            unreachable!("it is unchanged")
        };
        let bytes_each = operations.iter().map(value_bytes).sum::<usize>() / operations.len().max(1);
        // The input may hold further writes, which ask for no reply. Their client has not given up in a queue.
        let has_more_input = !self.driver.input().is_empty();
        let delay = || match has_more_input {
            true => Delay::of_required(backend.is_leaderless()),
            false => Delay::of(backend.is_leaderless(), backend.is_congested()),
        };
        let awaited_writes = awaited_writes();
        let run = pin!(backend.run(rights, operations, quiet_keys, label, tracing));
        self.driver.watch(bytes_each, awaited_writes > 0).run(run, delay).await.unwrap_or_else(|left| {
            reached!("a client leaves while its request waits", if left == ClientLeft::WhileWaiting);
            count_abandoned_writes(awaited_writes);
            Err(Unavailable::of(WRITE_DROPPED))
        })
    }

    /// Records the first of `operations`, which have got `replies`, or else all of them as failed.
    fn record_batch<'o>(
        &mut self,
        operations: impl Iterator<Item = (&'o Operation, &'o P::Format)>,
        replies: Option<&[Reply]>,
        mut tracing: Tracing,
    ) where
        P::Format: 'o,
    {
        let duration = self.driver.end_round();
        let mut trace = tracing.shared;
        if replies.is_none() {
            tracing.span.fail("unavailable");
        }
        tracing.span.end_with(|own, _| {
            own.set("keyspace", KEYSPACE);
            own.set("client", self.sender());
            trace = Some(own.trace_id);
        });
        let answered = operations.take(replies.map_or(usize::MAX, <[Reply]>::len)).enumerate();
        let mut calls = answered
            .map(|(position, (operation, format))| {
                let reply = replies.map(|replies| &replies[position]);
                let ending = reply.map_or(Ending::Unavailable, |reply| Ending::Answered(reply.status));
                Call {
                    bytes_in: operation.key.len() + value_bytes(operation),
                    bytes_out: reply.map_or(0, |reply| reply.item.value.len()),
                    ..Call::new(P::class_of(operation, format, reply.map(|reply| reply.status)), ending)
                }
            })
            .peekable();
        while let Some(mut call) = calls.next() {
            while let Some(next) =
                calls.next_if(|next| next.class == call.class && next.ending == call.ending)
            {
                call.count += 1;
                call.bytes_in += next.bytes_in;
                call.bytes_out += next.bytes_out;
            }
            self.backend.stats.record(self.sender(), &call, duration, trace);
        }
    }

    fn sender(&self) -> requests::Client<'_> {
        let Client { address, user } = self.as_logged();
        requests::Client { address, name: user.unwrap_or_default() }
    }

    /// The connection as intrusion detection knows it. It has a user only while authentication is on.
    fn as_logged(&self) -> Client<'_> {
        let user = match &self.caller {
            Caller::User { name, .. } if self.users.is_enabled() => Some(&**name),
            _ => None,
        };
        Client { address: self.peer.address.ip(), user }
    }

    fn log_access(&self, operation: &Operation, reply: &Reply) {
        let log = self.users.access_log();
        if reply.status == Status::Denied {
            log.denied(self.as_logged(), "memcached", Class::of(&operation.action).label());
        } else if matches!(operation.action, Action::Flush { .. }) {
            log.administered(self.as_logged(), "memcached: flush_all");
        } else if matches!(operation.action, Action::Get(_)) {
            log.read(self.as_logged(), &operation.key, 1);
        }
    }

    /// While authentication is off any login is accepted, so that clients can be given theirs first.
    async fn log_in(&mut self, user: &str, password: String) -> Result<bool, Unavailable> {
        if self.peer.policy.auth == PortAuth::None {
            return Ok(true);
        }
        let users = &self.users;
        match users.log_in(self.peer.address.ip(), user, password).await {
            Ok(caller) => self.caller = caller,
            Err(LoginError::WrongPassword) if !users.is_enabled() => {}
            Err(LoginError::WrongPassword) => {
                serving::refusals::note(
                    "memcached",
                    "an authentication failure",
                    serving::health::ErrorKind::Credentials,
                );
                return Ok(false);
            }
            Err(error) => return Err(Unavailable::of(error)),
        }
        Ok(true)
    }

    /// Later commands must not run: this one may still take effect after them.
    fn fail(&mut self, format: &P::Format, error: &Unavailable) -> Flow {
        P::write_failure(format, &error.cause, &mut self.output);
        Flow::Close
    }

    /// Sends the output, and waits for more input.
    async fn send_and_read(&mut self) -> io::Result<Flow> {
        self.flush().await?;
        match self.driver.read().await? {
            Received::Input => Ok(Flow::Continue),
            Received::End => Ok(Flow::Close),
            Received::TooMuch => {
                P::write_shortage(&refuse_buffer("a memcached request").to_string(), &mut self.output);
                Box::pin(self.flush()).await.map(|()| Flow::Close)
            }
        }
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.driver.send(&mut self.output, &[], WRITE_TIMEOUT).await?;
        self.output.shrink_to(KEPT_BYTES_MAX);
        Ok(())
    }
}

/// Answers a write with an error in place of running it, if its client had asked for a reply.
#[cold]
fn drop_if_awaited<P: Protocol>(command: &mut Command<P::Format>) {
    if let Command::Run(operation, format) = command
        && is_write(operation)
        && P::asks_for_reply(format)
    {
        let mut reply = Vec::new();
        P::write_failure(format, WRITE_DROPPED, &mut reply);
        *command = Command::Say(reply.into());
        count_abandoned_writes(1);
    }
}

/// How many of these commands are writes. 0 if one of those asks for no reply: it must run, and so must all before it.
fn awaited_writes<P: Protocol>(
    first: (&Operation, &P::Format),
    following: &VecDeque<Command<P::Format>>,
) -> usize {
    let following = following.iter().filter_map(|command| match command {
        Command::Run(operation, format) => Some((operation, format)),
        _ => None,
    });
    let mut writes = [first].into_iter().chain(following).filter(|(operation, _)| is_write(operation));
    writes.try_fold(0, |count, (_, format)| P::asks_for_reply(format).then_some(count + 1)).unwrap_or(0)
}

/// The keys of the writes without a reply, in a [`batch`].
fn quietly_written_keys<P: Protocol>(
    first: (&Operation, &P::Format),
    following: &VecDeque<Command<P::Format>>,
) -> Vec<Bytes> {
    let quiet = batch(first, following)
        .filter(|(operation, format)| is_write(operation) && !P::asks_for_reply(format));
    quiet.map(|(operation, _)| operation.key.clone()).collect()
}

fn value_bytes(operation: &Operation) -> usize {
    match &operation.action {
        Action::Store(store) | Action::Join(store, _) => store.value.len(),
        _ => 0,
    }
}

fn is_write(operation: &Operation) -> bool {
    !matches!(&operation.action, Action::Get(get) if get.touch.is_none() && get.create.is_none())
}

/// `first`, and the operations that follow it before the next `stats`.
fn batch<'a, F>(
    first: (&'a Operation, &'a F),
    following: &'a VecDeque<Command<F>>,
) -> impl Iterator<Item = (&'a Operation, &'a F)> {
    let following =
        following.iter().take_while(|command| matches!(command, Command::Run(..) | Command::Say(_)));
    let following = following.filter_map(|command| match command {
        Command::Run(operation, format) => Some((operation, format)),
        _ => None,
    });
    [first].into_iter().chain(following).take(BATCH_OPERATIONS)
}
