//! Runs the writes that ask for no reply, whatever becomes of their connection. Their client would never learn of a refusal.
//!
//! ```text
//!   no leader ──▶ the connection waits, and is not read ──a request needs an answer, or 15 s pass──▶ the socket closes ──▶ the writes wait on
//! ```

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use budget::memory::Buffer;
use etcd_machine::Caller;
use redis_machine::memcached::{Action, Operation};
use sim_hooks::reached;
use tokio::time::{Instant, sleep};

use super::{BATCH_OPERATIONS, Connection, is_write, value_bytes};
use crate::backend::Unavailable;
use crate::command::{Command, Protocol};

/// Between two looks at whether the member serves again.
const INTERVAL: Duration = Duration::from_millis(100);

/// As long as any write waits. The client may have sent a request behind these writes, and many never time out by themselves.
const SILENCE_MAX: Duration = Duration::from_secs(15);

type Commands<P> = VecDeque<Command<<P as Protocol>::Format>>;

impl<P: Protocol> Connection<'_, P> {
    /// Whether these commands wait for the member to serve again, after the first of them has failed for lack of that.
    pub(super) fn must_wait(&self, first: (&Operation, &P::Format), following: &Commands<P>) -> bool {
        let has_quiet_write =
            (is_write(first.0) && !P::asks_for_reply(first.1)) || following.iter().any(is_quiet_write::<P>);
        has_quiet_write && !self.driver.is_stopping()
    }

    /// Waits until `commands` can be tried again, after their first batch has failed with `error`. It leaves those that are still to run.
    pub(super) async fn wait_for_service(
        &mut self,
        commands: &mut Commands<P>,
        error: &Unavailable,
    ) -> io::Result<()> {
        reached!("a memcached write that asks for no reply waits for a quorum");
        let is_awaited = !commands.iter().all(is_quiet_write::<P>);
        if error.is_in_doubt {
            forget_unrepeatable::<P>(commands);
        }
        self.flush().await?;
        let silent_until = Instant::now() + if is_awaited { Duration::ZERO } else { SILENCE_MAX };
        while !self.is_closed && self.is_waiting() {
            if Instant::now() >= silent_until {
                break;
            }
            sleep(INTERVAL).await;
        }
        if !self.is_closed && (is_awaited || self.is_waiting()) {
            // The client then tries another member.
            self.driver.close_keeping_input().await;
            self.keep_quiet_writes(commands);
        }
        self.wait_without_socket(commands).await;
        Ok(())
    }

    /// Runs the writes without a reply in the input of a connection whose socket has closed.
    pub(super) async fn run_last_writes(&mut self) -> io::Result<()> {
        let mut commands = VecDeque::new();
        self.keep_quiet_writes(&mut commands);
        self.wait_without_socket(&mut commands).await;
        if commands.is_empty() {
            return Ok(());
        }
        self.users.accounts().confirm().await;
        if self.caller == Caller::Nobody {
            self.caller = self.users.certified(self.peer).unwrap_or(Caller::Nobody);
        }
        let Some(rights) = self.rights() else { return Ok(()) };
        self.driver.resume_round().await;
        self.execute(commands, rights).await.map(drop)
    }

    /// Adds the whole input to `commands`, and removes all that only a client could use.
    fn keep_quiet_writes(&mut self, commands: &mut Commands<P>) {
        self.is_closed = true;
        loop {
            // These would have changed the rights, or ended the connection.
            let end = commands.iter().position(|it| matches!(it, Command::LogIn { .. } | Command::Close));
            commands.truncate(end.unwrap_or(usize::MAX));
            commands.retain(is_quiet_write::<P>);
            let more = if end.is_none() { self.decode(false) } else { Vec::new() };
            if more.is_empty() {
                break;
            }
            commands.extend(more);
        }
        self.driver.input_mut().clear();
        self.driver.shrink_input();
    }

    /// Waits for as long as it takes, if the member has room for `commands`. It empties them if they can never run.
    async fn wait_without_socket(&mut self, commands: &mut Commands<P>) {
        if !self.is_closed || commands.is_empty() {
            return;
        }
        let backend = self.backend;
        let held = Buffer::of(commands.iter().map(size_of_command::<P>).sum());
        let permit = backend.closed_connections.try_acquire();
        if permit.is_err() || held.is_over_share() {
            tracing::debug!(client = %self.peer.address, "dropped memcached writes: too many wait already");
            return commands.clear();
        }
        tokio::select! {
            biased;
            () = backend.opened() => {}
            () = backend.host.shutdown().requested() => return commands.clear(),
        }
        while self.is_waiting() {
            sleep(INTERVAL).await;
        }
    }

    fn is_waiting(&self) -> bool {
        self.backend.is_out_of_service() && !self.driver.is_stopping()
    }
}

fn is_quiet_write<P: Protocol>(command: &Command<P::Format>) -> bool {
    matches!(command, Command::Run(operation, format) if is_write(operation) && !P::asks_for_reply(format))
}

fn size_of_command<P: Protocol>(command: &Command<P::Format>) -> usize {
    let data = match command {
        Command::Run(operation, _) => operation.key.len() + value_bytes(operation),
        _ => 0,
    };
    size_of_val(command) + data
}

/// Removes the operations of the first batch, which may have run. Its deletions stay: a cache may lose an item, but not keep a stale one.
fn forget_unrepeatable<P: Protocol>(commands: &mut Commands<P>) {
    let mut left = BATCH_OPERATIONS;
    commands.retain(|command| match command {
        Command::Run(operation, _) if left > 0 => {
            left -= 1;
            matches!(operation.action, Action::Delete(_))
        }
        Command::Run(..) | Command::Say(_) => true,
        _ => {
            left = 0;
            true
        }
    });
}
