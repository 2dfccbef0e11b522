//! Drives the participant cores of a node.

use atomic_commit::{BranchRecord, Participant, ParticipantConfig, ParticipantOutput};
use types::{NodeId, Time, planted};

use super::journal::Entry;
use super::{Body, Commit, Env, Message, Node, TIMEOUT, Timer, TransactionId};
use crate::environment::{Step, index};

impl Commit {
    pub(super) fn recover_participant(
        &mut self,
        env: &mut Env,
        node: NodeId,
        transaction: TransactionId,
        record: BranchRecord,
    ) {
        // A write may have reached the disk although its sync did not return.
        self.oracle.on_branch_record(env, transaction, node, record);
        let core = self.new_participant(node, transaction, Some(record), env.now());
        if let Some(deadline) = core.next_timeout() {
            env.set_timer(node, deadline, Timer::Participant(transaction));
        }
        self.nodes[index(node)].participants.insert(transaction, core);
    }

    /// Gives a participant one input and carries out its outputs. Replies go to `coordinator`.
    pub(super) fn step_participant(
        &mut self,
        env: &mut Env,
        node: NodeId,
        transaction: TransactionId,
        coordinator: NodeId,
        input: impl FnOnce(&mut Participant),
    ) -> Step {
        let known = self.nodes[index(node)].participants.remove(&transaction);
        let core = known.unwrap_or_else(|| self.new_participant(node, transaction, None, env.now()));
        let Node { participants, journal, .. } = &mut self.nodes[index(node)];
        let core = participants.entry(transaction).or_insert(core);
        let old_deadline = core.next_timeout();
        input(core);
        if let Some(deadline) = core.next_timeout().filter(|deadline| Some(*deadline) != old_deadline) {
            env.set_timer(node, deadline, Timer::Participant(transaction));
        }
        let known = &self.oracle.transactions[transaction];
        let branch = known.branch_of(node);
        while let Some(output) = core.poll_output() {
            let (to, body) = match output {
                ParticipantOutput::Persist(record) => {
                    journal.append(env, Entry::Branch(transaction, record))?;
                    continue;
                }
                ParticipantOutput::Reply(reply) => (coordinator, Body::Reply(branch, reply)),
                ParticipantOutput::Inquire => (coordinator, Body::Inquire),
                ParticipantOutput::Send { to, message } => {
                    (known.branches[to].node, Body::Peer(branch, message))
                }
            };
            planted!(VoteBeforeDurable in self.options => {
                env.send(node, to, Message { transaction, body });
                continue;
            });
            journal.send_when_durable(env, to, Message { transaction, body });
        }
        Ok(())
    }

    fn new_participant(
        &self,
        node: NodeId,
        transaction: TransactionId,
        record: Option<BranchRecord>,
        now: Time,
    ) -> Participant {
        let known = &self.oracle.transactions[transaction];
        let branch = known.branch_of(node);
        let config = ParticipantConfig {
            branch,
            branches: known.branches.len(),
            vote: known.branches[branch].vote,
            termination: self.termination,
            timeout: TIMEOUT,
        };
        #[cfg_attr(not(development), expect(unused_mut))]
        let mut core = Participant::new(config, record, now);
        #[cfg(development)]
        if let Some(crate::Planted::Commit(bug)) = self.options.planted {
            core.plant(bug);
        }
        core
    }
}
