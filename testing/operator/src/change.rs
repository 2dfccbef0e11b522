//! A change of who is a member, step by step, as an operator makes it, while everything else goes on.
//!
//! ```text
//!   remove ─▶ its process ends ─▶ (hold) ─▶ empty its disk ─▶ add ─▶ start ─▶ it votes
//! ```
//!
//! What the cluster has to agree to is asked again until it is so: after an answer that was lost nobody knows.

use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::time::{Duration, Instant};

use etcd_proto::Channel;
use keyspace_catalog::VOTERS_MAX;
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use workloads::services::SHARDED;

use crate::Machines;
use crate::requests::{self, Place, add, lead, promote, remove, serves, votes};

/// How a new member comes to vote.
pub const JOIN: [Step; 4] = [Step::Empty, Step::Add, Step::Start, Step::Vote];

/// How one member is upgraded.
const UPGRADE: [Step; 4] = [Step::CanStop, Step::Upgrade, Step::Vote, Step::Next];

const FINALIZE: Step = Step::Run("upgrade finalize");

const AGAIN: Duration = Duration::from_millis(300);

/// How long the leader is asked to hand over.
const LEAD_LIMIT: Duration = Duration::from_secs(5);

/// How long a removed member's process may take to end: it has to hear of it.
const END_LIMIT: Duration = Duration::from_secs(10);

/// How long a node with damaged files may take to serve again, before it is replaced.
const MEND_LIMIT: Duration = Duration::from_secs(15);

/// What is done to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It is made the leader, if that can be had soon.
    Lead,
    /// kill -9.
    Kill,
    /// The others remove it.
    Remove,
    /// Its process ends by itself; or is killed, if it does not hear that it was removed.
    End,
    /// Nothing, until the fault is over.
    Hold,
    /// Its disk is emptied, and nobody starts it.
    Empty,
    /// The others add a member with its address.
    Add,
    /// The same, without a vote.
    AddLearner,
    /// `althing members replace` removes it, and adds a member with its name and address.
    Replace,
    /// It is started.
    Start,
    /// The others give it a vote.
    Promote,
    /// It serves, and has a vote unless it is a standby.
    Vote,
    /// It is started with what its disk holds, and serves; or else is replaced.
    Mend,
    /// `althing members can-stop` agrees.
    CanStop,
    /// `althing members drain` returns.
    Drain,
    /// `althing members undrain`.
    Undrain,
    /// `althing keyspace reshard` to so many shards returns.
    Reshard(u64),
    /// A reshard to so many shards is begun, and cancelled unless it is done by then.
    CancelReshard(u64),
    /// `althing snapshot save` saves everything.
    Backup,
    /// It gets SIGTERM, and is started with the program under test.
    Upgrade,
    /// It gets SIGTERM, and is started with the earlier release.
    Downgrade,
    /// The following steps are for the next node.
    Next,
    /// `althing` with these arguments succeeds.
    Run(&'static str),
}

/// The steps to come for one node.
#[derive(Debug)]
pub struct Change {
    node: usize,
    steps: VecDeque<Step>,
    /// When the first of them began.
    since: Option<Instant>,
    /// What the cluster is asked meanwhile.
    asked: Option<JoinHandle<()>>,
    /// Why the last attempt at that failed.
    refusal: watch::Sender<String>,
    is_released: bool,
    /// Whether the node's process may end by itself meanwhile.
    ends_process: bool,
}

impl Change {
    /// These steps for `node`.
    pub fn new(node: usize, steps: &[Step]) -> Change {
        Change {
            node,
            steps: steps.iter().copied().collect(),
            since: None,
            asked: None,
            refusal: Default::default(),
            is_released: false,
            ends_process: steps
                .iter()
                .any(|step| matches!(step, Step::Remove | Step::Replace | Step::Add | Step::Mend)),
        }
    }

    /// A rolling upgrade of the first `count` nodes.
    pub fn upgrade(count: usize) -> Change {
        Change::new(0, &[UPGRADE.repeat(count), vec![FINALIZE]].concat())
    }

    /// The same, but before it is finalized the first node goes back to the earlier release, and is upgraded again.
    pub fn upgrade_with_rollback(count: usize) -> Change {
        let rollback = [Step::CanStop, Step::Downgrade, Step::Vote];
        Change::new(0, &[&UPGRADE.repeat(count)[..], &rollback, &UPGRADE, &[FINALIZE]].concat())
    }

    /// Whether the process of `node` may end by itself during this change.
    pub fn may_end(&self, node: usize) -> bool {
        self.node == node && self.ends_process
    }

    /// The member that is changed.
    pub fn node(&self) -> usize {
        self.node
    }

    /// Ends [`Step::Hold`].
    pub fn release(&mut self) {
        self.is_released = true;
    }

    /// Whether the current step is [`Step::Mend`].
    pub fn is_mending(&self) -> bool {
        self.steps.front() == Some(&Step::Mend)
    }

    /// Whether the current step removes the member.
    pub fn is_removing(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Remove | Step::Replace))
    }

    /// Whether no step is left.
    pub fn is_done(&self) -> bool {
        self.steps.is_empty()
    }

    /// Takes as many steps as can be taken at once.
    pub fn go_on(&mut self, machines: &mut impl Machines) -> anyhow::Result<()> {
        while let Some(&step) = self.steps.front() {
            let since = *self.since.get_or_insert_with(Instant::now);
            if !self.take(step, since, machines)? {
                return Ok(());
            }
            self.asked.take().iter().for_each(JoinHandle::abort);
            self.since = None;
            self.steps.pop_front();
        }
        Ok(())
    }

    /// Returns whether the step is done.
    fn take(&mut self, step: Step, since: Instant, machines: &mut impl Machines) -> anyhow::Result<bool> {
        let (node, name) = (self.node, machines.cluster().name(self.node).to_owned());
        match step {
            Step::Kill => machines.end(node, Signal::KILL)?,
            Step::Hold => return Ok(self.is_released),
            Step::Lead => return Ok(self.ask(machines, lead) || since.elapsed() > LEAD_LIMIT),
            Step::Remove => return Ok(self.ask(machines, remove)),
            Step::End if machines.cluster().nodes[node].pid().is_some() && since.elapsed() < END_LIMIT => {
                return Ok(false);
            }
            Step::End => {
                machines.end(node, Signal::KILL)?;
                machines.set_member(node, false);
            }
            Step::Empty => {
                machines.set_member(node, false);
                machines.end(node, Signal::KILL)?;
                machines.empty(node)?;
            }
            Step::Add => return Ok(self.ask(machines, |place, to| add(place, to, false))),
            Step::AddLearner => return Ok(self.ask(machines, |place, to| add(place, to, true))),
            Step::Replace => {
                let url = machines.cluster().peer_url(node);
                let line = format!("members replace {name} --peer-urls {url} --no-wait --wait 20s");
                return Ok(self.run(machines, line));
            }
            Step::Start => {
                machines.set_member(node, true);
                machines.revive(node)?;
            }
            Step::Promote => {
                machines.revive(node)?;
                return Ok(self.ask(machines, promote));
            }
            Step::Vote => {
                // It ends if nobody answers it when it starts.
                machines.revive(node)?;
                // The cluster has all its voters, so this one is a standby.
                if node >= VOTERS_MAX {
                    return Ok(self.ask(machines, |place, _| serves(place)));
                }
                return Ok(self.ask(machines, |place, _| votes(place)));
            }
            Step::Mend => return self.mend(since, machines),
            Step::CanStop => return Ok(self.run(machines, format!("members can-stop {name}"))),
            Step::Drain => return Ok(self.run(machines, format!("members drain {name}"))),
            Step::Undrain => return Ok(self.run(machines, format!("members undrain {name}"))),
            Step::Reshard(shards) => {
                return Ok(self.run(machines, format!("keyspace reshard {SHARDED} --shards {shards}")));
            }
            Step::CancelReshard(shards) => {
                let client = machines.admin();
                return Ok(self.ask(machines, move |_, _| requests::cancel_reshard(client.clone(), shards)));
            }
            Step::Run(line) => return Ok(self.run(machines, line.to_owned())),
            Step::Backup => {
                let client = machines.admin();
                return Ok(self.ask(machines, move |_, _| requests::back_up(client.clone())));
            }
            Step::Upgrade | Step::Downgrade => {
                machines.end(node, Signal::TERM)?;
                match step {
                    Step::Upgrade => machines.install_upgrade(node),
                    _ => machines.install_release(node),
                }
                machines.revive(node)?;
            }
            Step::Next => self.node = (node + 1) % machines.cluster().initial_count(),
        }
        Ok(true)
    }

    fn mend(&mut self, since: Instant, machines: &mut impl Machines) -> anyhow::Result<bool> {
        let node = self.node;
        if self.asked.is_none() {
            machines.revive(node)?;
        }
        let client = machines.cluster().althing(node);
        if self.ask(machines, move |place, _| requests::has_recovered(place, client.clone())) {
            machines.record_repair(node, true);
            return Ok(true);
        }
        let has_ended = machines.cluster().nodes[node].pid().is_none();
        if !has_ended && since.elapsed() < MEND_LIMIT {
            return Ok(false);
        }
        machines.record_repair(node, false);
        machines.end(node, Signal::KILL)?;
        self.steps.extend([Step::Remove, Step::Empty, Step::Add, Step::Start, Step::Vote]);
        Ok(true)
    }

    /// Repeats a command in the background. Returns whether it has succeeded by now.
    fn run(&mut self, machines: &impl Machines, line: String) -> bool {
        let client = machines.admin();
        self.ask(machines, move |_, _| requests::run(client.clone(), line.clone()))
    }

    /// Asks the cluster in the background, again and again. Returns whether it is so by now.
    fn ask<F>(
        &mut self,
        machines: &impl Machines,
        request: impl Fn(Place, Channel) -> F + Send + 'static,
    ) -> bool
    where
        F: Future<Output = anyhow::Result<()>> + Send,
    {
        let (node, founders, refusal) = (self.node, machines.cluster().initial_count(), self.refusal.clone());
        let (addresses, token) = (machines.cluster().addresses("default"), machines.token());
        let place = Place { peer_url: machines.cluster().peer_url(node), address: addresses[node] };
        let asking = async move {
            for asked in (0..founders).cycle().skip(node + 1) {
                // Who is being changed cannot be asked about it.
                if asked != node {
                    let attempt = request(place.clone(), requests::connect(addresses[asked], token.clone()));
                    let Err(error) = attempt.await else { return };
                    refusal.send_replace(format!(", last refused with {error:#}"));
                }
                tokio::time::sleep(AGAIN).await;
            }
        };
        self.asked.get_or_insert_with(|| machines.runtime().spawn(asking)).is_finished()
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        if let Some(asked) = &self.asked {
            asked.abort();
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}: {:?}{}", self.node + 1, self.steps, *self.refusal.borrow())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_says_what_is_to_come() {
        let change = Change::new(1, &[Step::Remove, Step::End]);
        assert_eq!(change.to_string(), "n2: [Remove, End]");
        assert!(!change.is_done());
    }
}
