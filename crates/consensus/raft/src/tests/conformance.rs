//! Runs the conformance suite, the tests that every consensus protocol here must pass, on Raft. Also checks that the suite itself can fail.
//!
//! The suite is in `consensus::conformance`. `conformance_suite!` expands to one `#[test]` for each of its tests.

use consensus::Consensus;

consensus::conformance_suite!(crate::Raft);

/// The suite requires a protocol to refuse every feature that it does not declare. This test declares no reads or membership changes
/// for Raft, so the suite must fail on its first request, a local read that node 1 serves.
#[test]
#[should_panic(expected = "level: Local } at node 1")]
fn an_undeclared_capability_fails_the_suite() {
    let nothing = consensus::Capabilities { reads: &[], reconfigure: &[], ..crate::Raft::CAPABILITIES };
    consensus::conformance::refusals::all_but_these_are_refused::<crate::Raft>(&Default::default(), &nothing);
}

/// Each pair is a known bug and a conformance test (a *claim*). The test must fail when that bug is switched on (*planted*). The bugs
/// are described in `planted.rs`, in this crate and in `leader-log`.
#[cfg(development)]
#[test]
fn claims_fail_where_bugs_are_planted() {
    use consensus::conformance::{
        Check, bad_messages::*, bootstrap::*, catches, elections::*, leases::*, membership::*, reads::*,
        repair::*, replication::*, restarts::*,
    };

    use leader_log::Planted::*;

    use crate::Planted::*;
    use crate::Raft;
    let proofs: &[(types::Bug, Check<Raft>)] = &[
        (SkipsCheckQuorum.id(), a_leader_that_cannot_receive_is_replaced),
        (SkipsPreVoteAndStickiness.id(), a_follower_that_was_cut_off_does_not_disturb),
        (VotesEarly.id(), votes_survive_crashes),
        (CountsUnsynced.id(), nothing_is_applied_before_a_quorum_holds_it_durably),
        (SoleVoterNeverCampaigns.id(), a_single_replica_commits_alone),
        (ReadsWithoutRound.id(), a_leader_that_was_suspended_serves_no_old_reads),
        (TrustsClocks.id(), a_lease_is_over_before_another_leads),
        (ForgetsGrantedLease.id(), a_restart_does_not_end_a_lease_early),
        (KeepsLeaseOnTransfer.id(), a_lease_ends_when_leadership_is_handed_over),
        (AcksBeforeDurable.id(), nothing_acknowledged_is_lost_with_slow_disks),
        (DamageIsTruncation.id(), a_damaged_replica_does_not_count),
        (CountsWipedDisk.id(), a_wiped_replica_does_not_count),
        (BootstrapsByMajority.id(), bootstrap_needs_every_initial_member),
        (CountsNewAlone.id(), several_members_are_replaced_in_one_step),
        (CountsOldAlone.id(), old_members_do_not_decide_for_new_ones),
        (KeepsTruncatedMembership.id(), an_uncommitted_change_is_rolled_back),
        (ForgetsCheckpointMembership.id(), a_lagging_member_learns_of_changes_by_checkpoint),
        (OldAppendTruncates.id(), old_messages_change_nothing),
    ];
    for (bug, claim) in proofs {
        assert!(catches(*claim, *bug), "{bug:?} went unnoticed");
    }
}

/// Random faults alone expose these bugs. `bank.rs` has a scripted scenario for each.
#[cfg(development)]
#[test]
fn random_faults_catch_planted_bugs() {
    use consensus::conformance::{Harness, random_faults};
    use leader_log::Planted::*;

    use crate::Planted::PreVoteHidesTerm;
    let bugs = [
        CommitsOldTerms.id(),
        OldAppendTruncates.id(),
        PreVoteHidesTerm.id(),
        ReadsBeforeOwnCommit.id(),
        CountsUnsynced.id(),
        AcksGap.id(),
        AcksBeforeDurable.id(),
        DamageIsTruncation.id(),
    ];
    for bug in bugs {
        let harness = Harness::<crate::Raft>::planted(bug);
        assert!((0..1_000).any(|seed| random_faults::run(&harness, seed).is_err()), "{bug:?} went unnoticed");
    }
}
