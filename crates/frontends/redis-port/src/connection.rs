//! One connection's loop: read, run what has arrived, write.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use budget::memory::refuse_buffer;
use futures_util::future::join;
use redis_machine::Request;
use redis_store::{Answer, Mode, Receipt};
use serving::ConnectionDriver;
use serving::lifecycle::{ClientLeft, Delay, Peeked, RoundTime, count_abandoned_writes};
use sim_hooks::{planted, reached};
use tokio::time::{timeout, timeout_at};
use trace_spans::Span;

use crate::access::Grant;
use crate::batches::company_of;
use crate::commands::download::Download;
use crate::delivery::{deliver_merged, finish_merged, flush, flush_locally, read_mail, wake_blocked};
use crate::dispatch::Admitted;
use crate::meter::Ending;
use crate::oversized::Oversized;
use crate::parser::{Limits, Parser};
use crate::pipeline::{Pipeline, may_write};
use crate::session::{Blocked, ReplyMode, Session};
use crate::{departure, dispatch, lookahead, moves, pop_in_doubt, recording, redirect, unsent_pop};

/// Clients send a whole pipeline before they read, so replies may pile up this far. Beyond it no more commands are run.
const REPLY_BACKLOG_MAX: usize = 256 << 20;

/// How long a client may then take none of its replies before it is disconnected.
const STALL_MAX: Duration = Duration::from_secs(10);

/// How much may arrive behind a blocked command before the connection ends, as in Redis. The member's memory may allow less.
/// Reading never pauses instead: that would hide the client's departure, and an element would be popped for it.
const INPUT_BYTES_MAX: usize = 1 << 30;

/// The output shrinks to this as soon as it is empty, so that the connection may keep it for the next large reply.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// The connection is broken, or its client must go.
struct Gone;

pub(crate) struct Connection<'a> {
    driver: ConnectionDriver<'a>,
    session: Session,
    parser: Parser,
    /// A refused command that is still arriving.
    oversized: Option<Oversized>,
    /// The waker that the client's mailbox has.
    mail_waker: Option<Waker>,
    was_stalled: bool,
}

impl<'a> Connection<'a> {
    pub(crate) fn new(driver: ConnectionDriver<'a>, session: Session) -> Self {
        Connection {
            driver,
            session,
            parser: Parser::default(),
            oversized: None,
            mail_waker: None,
            was_stalled: false,
        }
    }

    pub(crate) async fn serve(mut self) {
        let is_orderly = self.converse().await.is_ok();
        self.session.client.close();
        planted!(StopDropsServedJobs => self.session.is_in_doubt |= self.session.blocked.take().is_some());
        let mut departures = departure::begin(&self.session);
        if is_orderly && self.session.blocked.is_some() {
            Box::pin(departure::withdraw_wait(&mut self.session)).await;
            self.put_back_if_left().await;
        }
        if self.session.wait.is_some() || !self.session.pipeline.steps.is_empty() {
            recording::record_unfinished(&mut self.session, Ending::Unanswered(None), Span::default(), None);
        }
        if self.session.blocked.is_none() && !self.session.is_in_doubt {
            departures.clear();
        }
        if self.session.hub.is_leaving() {
            self.driver.close_with_next_reply();
        }
        let is_delivered = is_orderly && self.drain(0).await.is_ok();
        if is_delivered && self.may_be_writing_unanswered() {
            Box::pin(self.run_last_writes()).await;
        }
        let Connection { mut session, driver, .. } = self;
        let close = async move {
            if is_delivered {
                driver.close().await;
            }
        };
        let forget = async {
            departure::forget(&mut session).await;
            drop(departures);
        };
        Box::pin(join(close, forget)).await;
    }

    /// Whether the port is closing under a client that reads nothing, and so goes on sending.
    fn may_be_writing_unanswered(&self) -> bool {
        let session = &self.session;
        session.hub.is_leaving()
            && session.reply_mode != ReplyMode::On
            && !(self.driver.has_ended() || session.is_in_doubt || session.login.is_withdrawn)
            && session.login.check_contact().is_ok()
            && session.blocked.is_none()
    }

    /// Closes the socket, and runs the writes without a reply that have arrived until then.
    async fn run_last_writes(&mut self) {
        self.driver.close_keeping_input().await;
        self.driver.begin_round(false).await;
        self.session.round = self.driver.round();
        self.session.is_closing = false;
        _ = self.run_commands().await; // the connection has ended anyway
    }

    /// Call it before a reply is sent that may be of a pop.
    async fn put_back_if_left(&mut self) {
        if self.session.unsent_pop.is_some() && (self.driver.has_ended() || self.driver.peek() == Peeked::End)
        {
            Box::pin(unsent_pop::put_back(&mut self.session)).await;
        }
    }

    /// Whether the connection can end together with the replies in hand, without its client noticing.
    fn can_close_with_reply(&mut self) -> bool {
        self.unsent() > 0
            && self.driver.input().is_empty()
            && redirect::is_between_requests(&self.session)
            // A long pipeline arrives in pieces.
            && self.driver.peek() != Peeked::Input
    }

    async fn converse(&mut self) -> Result<(), Gone> {
        loop {
            self.driver.begin_round(false).await;
            if !self.driver.input().is_empty() {
                self.session.round = self.driver.round();
            }
            let was_blocked = self.session.blocked.is_some();
            if was_blocked {
                // Mail may repeat the blocked command, or release the commands behind it.
                self.check_after_pause().await?;
            }
            if !self.session.login.is_confirmed() {
                Box::pin(self.session.login.confirm()).await;
            }
            if let Err(refusal) = self.session.login.check_contact() {
                // Closing sends the client to another member. An idle one learns the reason with its next command.
                if self.session.has_standing_request() {
                    return Ok(());
                }
                if !self.driver.input().is_empty() {
                    self.session.refuse(None, refusal);
                    return Ok(());
                }
            }
            if self.session.login.refresh()
                && (self.session.login.is_withdrawn || self.session.has_standing_request())
            {
                // What it asked for was allowed by rights that it may have lost.
                return Ok(());
            }
            if !self.session.client.is_quiet() {
                read_mail(&mut self.session).await;
            }
            if self.session.has_newer_layout() {
                Box::pin(moves::follow_layout(&mut self.session)).await;
            }
            // A wait whose time was up can have been served before this round.
            if (was_blocked || self.session.unsent_pop.is_some()) && !self.driver.input().is_empty() {
                self.send_early().await;
            }
            self.run_commands().await?;
            if self.session.unsent_pop.is_some() {
                self.put_back_if_left().await;
            }
            if self.session.is_downloading {
                return Box::pin(self.send_file()).await;
            }
            if let Some(start) = self.session.follower.take() {
                return Box::pin(self.serve_follower(*start)).await;
            }
            if self.count_buffers() {
                Box::pin(self.shed_buffers()).await?;
            }
            if self.session.is_closing || self.driver.has_ended() || self.session.client.is_closed() {
                self.session.is_closing = true;
                read_mail(&mut self.session).await;
                self.put_back_if_left().await;
                return Ok(());
            }
            if self.session.hub.is_leaving() {
                if self.session.blocked.is_some() {
                    Box::pin(departure::end_wait_for_stop(&mut self.session)).await;
                    continue;
                }
                if self.can_close_with_reply() {
                    reached!("a stop closes a connection together with a reply");
                    return Ok(());
                }
            }
            if self.session.blocked.is_some() && self.session.hub.is_replaced() {
                Box::pin(departure::end_wait_in_replaced(&mut self.session)).await;
                continue;
            }
            match self.session.blocked.as_ref().and_then(Blocked::wake_time) {
                None => poll_fn(|cx| self.poll_event(cx)).await?,
                Some(wake_time) => match timeout_at(wake_time, poll_fn(|cx| self.poll_event(cx))).await {
                    Ok(result) => result?,
                    Err(_) => {
                        self.check_after_pause().await?;
                        Box::pin(wake_blocked(&mut self.session)).await;
                    }
                },
            }
        }
    }

    /// Notes whether the client has left during a pause of this process. As in Redis, the commands behind a blocked one end with the connection.
    async fn check_after_pause(&mut self) -> Result<(), Gone> {
        let has_left = self.driver.resume_round().await;
        reached!("a Redis client with commands still to run has left during a pause", if has_left);
        self.session.has_left = has_left;
        if has_left && self.session.blocked.is_some() { Err(Gone) } else { Ok(()) }
    }

    /// Runs the complete commands in the input, up to one that blocks.
    async fn run_commands(&mut self) -> Result<(), Gone> {
        let mut start = 0;
        self.session.has_left = self.driver.has_left();
        planted!(MutedWritesAreDropped => if self.session.has_left { return Err(Gone) });
        while start < self.driver.input().len() && self.session.blocked.is_none() && !self.session.is_closing
        {
            let limits = if matches!(self.session.login.grant, Grant::Nothing) {
                Limits::Unauthenticated
            } else {
                self.session.client.limits.for_parser()
            };
            let len = match self.next_command(&mut start, limits) {
                Ok(Some(len)) => len,
                Ok(None) => break,
                Err(error) => {
                    self.session.last_command.bytes = self.driver.input().len() - start;
                    self.session.refuse(None, error);
                    self.session.is_closing = true;
                    break;
                }
            };
            if !self.session.pipeline.steps.is_empty() {
                let name = self.parser.arguments(&self.driver.input()[start..]).next().unwrap_or_default();
                if self.session.pipeline.must_end_before(name) {
                    self.flush().await?;
                }
            }
            if !self.session.is_closing
                && let Some(command) = self.begin(start, len)
            {
                Box::pin(self.finish(command, start)).await?;
            }
            start += len;
            if self.session.pipeline.is_sealed {
                lookahead::extend(&mut self.session, &self.driver.input()[start..]);
                self.flush().await?;
                start += lookahead::settle(&mut self.session);
                if self.count_buffers() {
                    self.put_back_if_left().await;
                    Box::pin(self.drain(0)).await?;
                }
                if start < self.driver.input().len() {
                    self.check_after_pause().await?;
                    self.send_early().await;
                }
            }
            if self.unsent() > REPLY_BACKLOG_MAX {
                Box::pin(self.drain(REPLY_BACKLOG_MAX)).await?;
            }
        }
        if !self.session.pipeline.steps.is_empty() {
            self.flush().await?;
        }
        if start > 0 {
            self.driver.consume(start);
            self.session.publish_profile();
        }
        self.driver.expect(self.parser.announced_len().saturating_sub(self.driver.input().len()));
        Ok(())
    }

    /// The length of the command at `start`, once it is complete. It refuses commands that are too large, and moves `start` past them.
    fn next_command(&mut self, start: &mut usize, limits: Limits) -> redis_machine::Result<Option<usize>> {
        loop {
            if let Some(rest) = &mut self.oversized {
                *start += rest.skip(&self.driver.input()[*start..])?;
                if self.oversized.take_if(|rest| rest.is_complete()).is_none() {
                    return Ok(None);
                }
            }
            let error = match self.parser.parse(&mut self.driver.input_mut()[*start..], limits) {
                Ok(len) => return Ok(len),
                Err(error) => error,
            };
            let (read, rest) = self.parser.take_oversized().ok_or(error)?;
            let error = self.session.client.limits.refusal_of(&rest.excess);
            (*start, self.oversized) = (*start + read, Some(rest));
            self.session.last_command.bytes = read;
            self.session.refuse(None, error);
        }
    }

    /// Runs the pipeline, unless its client leaves while there is no leader, in a long queue, while it is stuck, or during a pause.
    async fn flush(&mut self) -> Result<(), Gone> {
        let pipeline = &self.session.pipeline;
        self.session.hub.share.spend(pipeline.steps.len(), pipeline.commands.size());
        if flush_locally(&mut self.session) {
            return Ok(());
        }
        planted!(AbandonedCommandRuns => flush(&mut self.session).await);
        if self.session.pipeline.mode() != Mode::Log {
            flush(&mut self.session).await;
            return Ok(());
        }
        let shard = self.session.pipeline.shard.unwrap_or(0);
        let Some(receipt) = self.run_plain(shard).await? else {
            return self.unless_abandoned(shard, None).await;
        };
        let answer = receipt.answer();
        if deliver_merged(&mut self.session, answer) {
            return Ok(());
        }
        self.unless_abandoned(shard, Some(answer)).await
    }

    /// Proposes the pipeline once if its writes are plain, together with those of other connections if there are any.
    async fn run_plain(&mut self, shard: usize) -> Result<Option<Receipt>, Gone> {
        if self.session.pipeline.is_sealed || self.session.pipeline.needs_trial() {
            return Ok(None);
        }
        let watch = self.driver.watch(bytes_each(&self.session), can_be_abandoned(&self.session));
        let session = &mut self.session;
        let commands = std::mem::take(&mut session.pipeline.commands);
        let mut request = Request::Batch(session.batch(shard, commands));
        let receipt = {
            let link = session.shards.link(shard);
            let run = pin!(link.run_plain(&request, company_of(session)));
            watch.run(run, || Delay::of(link.leader().is_none(), link.is_congested())).await
        };
        let Ok(receipt) = receipt else { return Err(self.abandon()) };
        if let Request::Batch(batch) = &mut request {
            session.pipeline.commands = std::mem::take(&mut batch.commands);
        }
        Ok(receipt)
    }

    /// Runs a pipeline of writes by itself, or what is left of it after the `answer` to a plain proposal.
    async fn unless_abandoned(&mut self, shard: usize, answer: Option<Answer<'_>>) -> Result<(), Gone> {
        let watch = self.driver.watch(bytes_each(&self.session), can_be_abandoned(&self.session));
        let (shards, session) = (self.session.shards.clone(), &mut self.session);
        let is_lone_pop = matches!(&session.pipeline.steps[..], [only] if unsent_pop::is_pop(only.spec));
        let link = shards.link(shard);
        // A pop that is alone can run late, since it can be put back.
        let delay = || match is_lone_pop {
            true => Delay::of_required(link.leader().is_none()),
            false => Delay::of(link.leader().is_none(), link.is_congested()),
        };
        // Also if no leader is known: this member hears of an election later than the host that takes the pop.
        let must_finish =
            session.pipeline.steps.iter().any(|step| pop_in_doubt::needs_answer(session, step.spec, shard));
        planted!(PopInDoubtIsLost => let must_finish = false);
        let result = {
            let mut run = pin!(async {
                match answer {
                    Some(answer) => Box::pin(finish_merged(session, answer)).await,
                    None => flush(session).await,
                }
            });
            let result = watch.run(run.as_mut(), delay).await;
            if must_finish && result == Err(ClientLeft::WhileWaiting) {
                run.await;
            }
            result
        };
        result.map_err(|left| self.abandon_in_doubt(left))
    }

    /// Counts the writes of a client that has given up. Without any in the pipeline, it has given up on the command in hand.
    #[cold]
    fn abandon(&self) -> Gone {
        let steps = &self.session.pipeline.steps;
        count_abandoned_writes(if steps.is_empty() {
            1
        } else {
            steps.iter().filter(|step| may_write(step.spec)).count()
        });
        Gone
    }

    /// The same for commands that may have left a wait or a part of a request in the log.
    #[cold]
    fn abandon_in_doubt(&mut self, left: ClientLeft) -> Gone {
        self.session.is_in_doubt |= left == ClientLeft::WhileWaiting;
        self.abandon()
    }

    /// Handles the command at `start` as far as that needs no waiting.
    #[inline]
    fn begin(&mut self, start: usize, len: usize) -> Option<Admitted> {
        // Most commands are short, and need no allocation for their arguments.
        let (mut few, many): ([&[u8]; 8], Vec<_>);
        let arguments = self.parser.arguments(&self.driver.input()[start..]);
        let args = if arguments.len() <= 8 {
            let count = arguments.len();
            few = [b""; 8];
            few.iter_mut().zip(arguments).for_each(|(slot, arg)| *slot = arg);
            &few[..count]
        } else {
            many = arguments.collect();
            &many
        };
        if args.is_empty() {
            return None;
        }
        let is_last = start + len == self.driver.input().len();
        let command = dispatch::begin(&mut self.session, args, len, is_last);
        if is_last && self.session.pipeline.steps.is_empty() {
            // No batch will be charged for it.
            self.session.hub.share.spend(1, len);
        }
        command
    }

    /// Handles a command that [`begin`](Self::begin) has returned.
    async fn finish(&mut self, command: Admitted, start: usize) -> Result<(), Gone> {
        let watch =
            self.driver.watch(bytes_each(&self.session), dispatch::can_be_abandoned(&self.session, command));
        let args = Vec::from_iter(self.parser.arguments(&watch.input[start..]));
        // It may run the pipeline before it, wait for the end of `CLIENT PAUSE`, or write to all shards.
        let shards = self.session.shards.clone();
        let client = self.session.client.clone();
        let shard = self.session.pipeline.shard.unwrap_or(0);
        let delay = || {
            let link = shards.link(shard);
            Delay::of(link.leader().is_none() || client.profile().is_paused, link.is_congested())
        };
        let result = watch.run(pin!(dispatch::finish(&mut self.session, command, &args)), delay).await;
        result.map_err(|left| self.abandon_in_doubt(left))
    }

    /// Counts the input, the output, the chunks and an open transaction. Returns whether they exceed this connection's share of the memory.
    fn count_buffers(&mut self) -> bool {
        let Session { transaction, out, chunks, .. } = &self.session;
        let queued = transaction.as_ref().map_or(0, |transaction| transaction.commands.size());
        self.driver.hold(out.bytes.capacity() + self.parser.held_bytes() + queued + chunks.copied_bytes())
    }

    fn has_spare_buffers(&self) -> bool {
        self.driver.has_spare(self.session.out.bytes.capacity())
    }

    /// The buffers besides the input.
    fn shrink_buffers(&mut self) {
        self.session.out.bytes.shrink_to_fit();
        self.parser.shrink();
        if self.session.pipeline.steps.is_empty() {
            self.session.pipeline = Pipeline::default();
        }
    }

    /// Waits for the client to take its replies. If its requests alone are too much, the connection ends.
    async fn shed_buffers(&mut self) -> Result<(), Gone> {
        self.drain(0).await?;
        self.driver.shrink_input();
        self.shrink_buffers();
        if self.count_buffers() {
            self.session.out.error(&crate::request_cost::refusal(refuse_buffer("a Redis request")));
            self.session.is_closing = true;
        }
        Ok(())
    }

    async fn send_file(&mut self) -> Result<(), Gone> {
        let Some(mut download) = Download::start(&mut self.session).await else { return Ok(()) };
        while download.write_next(&mut self.session.out.bytes).await {
            self.drain(0).await?;
        }
        Ok(())
    }

    async fn serve_follower(&mut self, start: crate::followers::Start) -> Result<(), Gone> {
        self.drain(0).await?;
        let (stream, input) = self.driver.detach();
        crate::followers::serve(&mut self.session, stream, input, start).await;
        Err(Gone)
    }

    fn unsent(&self) -> usize {
        self.session.chunks.bytes() + self.session.out.bytes.len() - self.driver.sent()
    }

    /// Sends as much as the socket takes at once. A popped element must not wait for the commands behind its pop: a stop could end the
    /// connection before they finish.
    async fn send_early(&mut self) {
        self.put_back_if_left().await;
        // Unless an element has gone back, those commands run also if the client has left, and the next write meets the error again.
        _ = poll_fn(|cx| Poll::Ready(self.poll_write(cx))).await;
    }

    /// Waits until at most `left` bytes are unsent, as long as the client takes some now and then.
    async fn drain(&mut self, left: usize) -> Result<(), Gone> {
        while self.unsent() > left || (left == 0 && self.driver.needs_flush()) {
            let before = self.unsent();
            let progress = poll_fn(|cx| match self.poll_write(cx) {
                Poll::Pending if self.unsent() < before => Poll::Ready(Ok(())),
                other => other,
            });
            timeout(STALL_MAX, progress).await.map_err(|_| Gone)??;
            self.session.round = RoundTime::now();
        }
        Ok(())
    }

    /// Writes what it can, and is ready when there is mail or input.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Gone>> {
        let has_nothing_to_do = self.unsent() == 0 && !self.driver.needs_flush() && !self.has_spare_buffers();
        if !has_nothing_to_do && self.poll_write(cx)?.is_pending() {
            self.session.client.profile().unsent_bytes = self.unsent();
            self.was_stalled = true;
        } else if std::mem::take(&mut self.was_stalled) {
            self.session.client.profile().unsent_bytes = 0;
        }
        // Replies do not count: a client that reads a large one is not behind.
        self.session.pushed_bytes = self.session.pushed_bytes.min(self.unsent());
        if self.session.client.poll_mail(cx, &mut self.mail_waker).is_ready() {
            let Session { client, pushed_bytes, blocked, .. } = &self.session;
            if blocked.is_none() && *pushed_bytes > client.limits.push_bytes() {
                client.close_as_too_slow();
                return Poll::Ready(Err(Gone));
            }
            let is_too_slow = self.was_stalled && blocked.is_none() && client.is_too_slow();
            return Poll::Ready(if is_too_slow { Err(Gone) } else { Ok(()) });
        }
        if self.driver.input().len() >= INPUT_BYTES_MAX {
            self.session.is_closing = true;
            return Poll::Ready(Ok(()));
        }
        self.driver.poll_input(cx).map(|read| read.map(drop).map_err(|_| Gone))
    }

    /// Ready when everything has been sent.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Gone>> {
        self.session.unsent_pop = None; // SentOrPutBack
        if self.session.chunks.bytes() > 0 {
            let (stream, sent) = self.driver.writer();
            ready!(self.session.chunks.poll_write(cx, stream, sent)).map_err(|_| Gone)?;
        }
        ready!(self.driver.poll_send(cx, &mut self.session.out.bytes)).map_err(|_| Gone)?;
        if self.has_spare_buffers() {
            self.session.out.bytes.shrink_to(KEPT_BYTES_MAX);
            if self.driver.poll_spare(cx, self.session.out.bytes.capacity()) {
                self.shrink_buffers();
            }
        }
        self.count_buffers();
        Poll::Ready(Ok(()))
    }
}

/// The mean size of the pipeline's commands.
fn bytes_each(session: &Session) -> usize {
    session.pipeline.commands.size() / session.pipeline.steps.len().max(1)
}

/// Whether the client's close gives up on the pipeline. Once it is known to have left, a pipeline has only what must run.
fn can_be_abandoned(session: &Session) -> bool {
    session.pipeline.logs_write() && !session.pipeline.has_muted_write() && !session.has_left
}
