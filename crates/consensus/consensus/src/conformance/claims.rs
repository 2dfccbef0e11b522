//! The list of all *claims* by topic, and the macros that turn it into tests and into a table for the docs. A claim is one test of the
//! conformance suite, written as a function that is generic over the protocol.

use super::refusals::what_is_not_declared_is_refused;
use super::{Check, Harness};
use crate::{Capabilities, Consensus, Extra, FaultModel, ReadLevel};

/// Generates one `#[test]` per claim for a protocol: `consensus::conformance_suite!(crate::Raft);`.
#[macro_export]
macro_rules! conformance_suite {
    ($protocol:ty) => {
        $crate::conformance_claims! { tests $protocol }
    };
}

/// Passes the list to `conformance_form!`. Each group is a topic, the module that defines its claims, and the claims.
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_claims {
    ($form:ident $($protocol:ty)?) => {
        $crate::conformance_form! { $form [$($protocol)?]
            Refusals refusals {
                what_is_not_declared_is_refused
            }
            Elections elections {
                a_leader_is_elected
                a_lost_leader_is_replaced
                a_leader_that_is_cut_off_is_replaced
                a_leader_that_cannot_receive_is_replaced
                a_follower_that_was_cut_off_does_not_disturb
                nothing_commits_without_a_quorum
                repeated_leader_crashes_lose_nothing
                votes_survive_crashes
            }
            Replication replication {
                commands_from_everywhere_are_applied_in_one_order
                nothing_is_applied_before_a_quorum_holds_it_durably
                a_lagging_replica_catches_up_from_the_log
                lost_messages_are_retransmitted
                a_single_replica_commits_alone
            }
            Load load {
                a_leader_takes_no_more_than_its_credit
                a_big_batch_is_applied_in_order
                time_on_entries_never_goes_back
            }
            FreshReads reads {
                every_replica_serves_reads_of_what_is_committed
                a_replaced_leader_serves_no_old_reads
                a_leader_that_was_suspended_serves_no_old_reads
                a_new_leader_serves_no_old_reads
                reads_survive_the_loss_of_messages
            }
            LeaseReads leases {
                a_leader_with_a_lease_answers_without_a_message
                without_a_bound_on_clocks_there_are_no_leases
                a_lease_is_over_before_another_leads
                a_restart_does_not_end_a_lease_early
                a_lease_ends_when_leadership_is_handed_over
            }
            LocalReads reads {
                local_reads_need_no_peer
            }
            Restarts restarts {
                a_restart_keeps_everything
                a_group_recovers_from_a_total_power_loss
                nothing_acknowledged_is_lost_with_slow_disks
            }
            Checkpoints checkpoints {
                the_log_does_not_grow_for_ever
                a_lagging_replica_gets_a_checkpoint
                a_replica_that_restarts_amid_a_checkpoint_gets_it_again
                a_checkpoint_survives_the_loss_of_its_sender
                a_lost_snapshot_is_replaced_by_another
                a_checkpoint_that_turns_out_broken_is_sent_again
                the_group_goes_on_while_a_checkpoint_is_installed
                a_group_with_compacted_logs_restarts
            }
            Repair repair {
                a_damaged_replica_is_repaired
                a_damaged_replica_does_not_count
            }
            Bootstrap bootstrap {
                bootstrap_needs_every_initial_member
                an_initial_member_may_lose_its_disk_before_bootstrap
                a_wiped_replica_does_not_count
                a_failed_bootstrap_can_be_retried
                a_replica_with_a_damaged_meta_record_does_not_count
            }
            Membership membership {
                a_voter_that_is_added_votes_once_it_has_caught_up
                a_learner_neither_counts_nor_leads
                only_a_learner_that_has_caught_up_can_be_promoted
                any_member_can_be_asked_for_a_change
                a_removed_member_does_not_disturb
                a_leader_can_be_removed
                a_leader_can_give_its_vote_to_a_learner
                the_last_voter_stays_and_one_change_goes_at_a_time
                a_change_that_would_cost_the_quorum_is_refused
                several_members_are_replaced_in_one_step
                old_members_do_not_decide_for_new_ones
                an_uncommitted_change_is_rolled_back
                membership_survives_compaction_and_restarts
                a_lagging_member_learns_of_changes_by_checkpoint
                a_group_can_move_to_other_disks
                a_wiped_member_is_replaced
            }
            Membership membership_churn {
                replicas_agree_under_membership_churn
            }
            Transfer leadership {
                leadership_moves_to_the_transfer_target
                a_transfer_that_fails_costs_nothing
                only_a_leader_can_hand_over
            }
            Priorities leadership {
                leadership_goes_to_the_highest_priority
            }
            Quiescence quiescence {
                an_idle_group_quiesces
                a_request_at_any_replica_wakes_a_quiescent_group
                a_crashed_quiescent_leader_is_replaced_on_demand
                a_replica_that_restarts_in_a_quiescent_group_catches_up
                quiescence_does_not_hide_a_lost_quorum
                a_group_quiesces_without_an_absent_replica_and_brings_it_up_to_date_later
                only_an_absent_leader_or_quorum_wakes_a_quiescent_group
            }
            BadMessages bad_messages {
                corrupted_messages_are_survived
                old_messages_change_nothing
            }
            ByzantineReplicas bad_messages {
                a_byzantine_replica_is_tolerated
            }
            RandomFaults random_faults {
                replicas_agree_under_random_faults
            }
        }
    };
}

/// Expands the list into the tests of one protocol, or into [`CLAIMS`].
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_form {
    (tests [$protocol:ty] $($topic:ident $module:ident { $($claim:ident)+ })+) => {
        $($(
            #[test]
            fn $claim() {
                $crate::conformance::check::<$protocol>(
                    &$crate::conformance::Harness::default(),
                    $crate::conformance::Topic::$topic,
                    $crate::conformance::$module::$claim,
                );
            }
        )+)+
    };
    (table [] $($topic:ident $module:ident { $($claim:ident)+ })+) => {
        &[$($(
            $crate::conformance::Claim {
                topic: $crate::conformance::Topic::$topic,
                module: stringify!($module),
                name: stringify!($claim),
            },
        )+)+]
    };
}

/// All claims.
pub const CLAIMS: &[Claim] = conformance_claims! { table };

/// One claim.
#[derive(Clone, Copy, Debug)]
pub struct Claim {
    /// What it is about.
    pub topic: Topic,
    /// The module that defines it.
    pub module: &'static str,
    /// The name of its function.
    pub name: &'static str,
}

/// The feature or kind of fault that a claim tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// Features that a protocol does not declare are refused.
    Refusals,
    /// A leader is elected, and replaced when it fails.
    Elections,
    /// Commands are committed durably and in one order.
    Replication,
    /// A leader limits how much it accepts, and splits large batches.
    Load,
    /// Linearizable reads.
    FreshReads,
    /// Linearizable reads that need no message while the leader's lease lasts.
    LeaseReads,
    /// Possibly stale reads of one replica's state.
    LocalReads,
    /// Crashes lose nothing that was acknowledged.
    Restarts,
    /// Logs are compacted, and lagging replicas receive checkpoints.
    Checkpoints,
    /// A damaged log is repaired from peers, and its replica counts in no quorum until then.
    Repair,
    /// A new group stores the id of each member's disk, so that a replica with a wiped disk counts for no quorum.
    Bootstrap,
    /// Members are added, promoted and removed.
    Membership,
    /// The leader chooses its successor.
    Transfer,
    /// Leadership follows the configured priorities.
    Priorities,
    /// An idle group sends no messages and sets no timers.
    Quiescence,
    /// Corrupted and stale messages do no harm.
    BadMessages,
    /// Byzantine replicas do no harm.
    ByzantineReplicas,
    /// Random combinations of network, disk and crash faults.
    RandomFaults,
}

/// Runs `claim` if the protocol offers its topic. Otherwise checks that the protocol refuses what it does not declare.
///
/// # Panics
/// If the check fails.
pub fn check<P: Consensus>(harness: &Harness<P>, topic: Topic, claim: Check<P>) {
    if topic.is_offered(&P::CAPABILITIES) { claim(harness) } else { what_is_not_declared_is_refused(harness) }
}

impl Topic {
    /// Whether a protocol with these capabilities offers this topic's feature.
    pub fn is_offered(self, capabilities: &Capabilities) -> bool {
        match self {
            Topic::FreshReads => capabilities.reads.iter().any(|level| *level != ReadLevel::Local),
            Topic::LeaseReads => capabilities.reads.contains(&ReadLevel::Lease),
            Topic::LocalReads => capabilities.reads.contains(&ReadLevel::Local),
            Topic::Membership => !capabilities.reconfigure.is_empty(),
            Topic::Transfer => capabilities.extras.contains(&Extra::Transfer),
            Topic::Priorities => capabilities.extras.contains(&Extra::Priorities),
            Topic::Quiescence => capabilities.extras.contains(&Extra::Quiescence),
            // A Byzantine protocol counts a lost disk among the faults that it tolerates, and needs no bootstrap.
            Topic::Bootstrap => capabilities.fault == FaultModel::Crash,
            Topic::ByzantineReplicas => capabilities.fault == FaultModel::Byzantine,
            _ => true,
        }
    }
}
