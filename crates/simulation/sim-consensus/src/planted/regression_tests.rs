//! Regression tests for planted bugs that need a coincidence which random seeds seldom produce.

/// Each regression test, and the bugs that it plants.
const REGRESSION_TESTS: &[(&str, &[&str])] = &[
    (
        "sim_consensus::bugbank::tests::a_simulator_that_does_nothing_is_noticed",
        &["Simulator(ChecksNothing)", "Simulator(InjectsNothing)"],
    ),
    (
        "sim_consensus::slow_disks::a_dead_leader_is_replaced",
        &["Replica(ElectionIgnoresDisks)", "Replica(HeartbeatsWaitForDisk)"],
    ),
    ("sim_consensus::slow_disks::a_fast_replica_waits_for_a_slow_one", &["Replica(ElectionNeverBacksOff)"]),
    ("sim_consensus::slow_disks::a_leader_stays_among_equally_slow_disks", &["Pbft(ViewTimerIgnoresDisks)"]),
    ("sim_consensus::slow_disks::a_transfer_takes_one_election", &["Replica(TransferIgnoresDisks)"]),
    ("raft::tests::bank::a_vote_survives_a_crash", &["Raft(ForgetsVote)"]),
    ("raft::tests::bank::a_late_answer_confirms_no_later_read", &["Replica(ReusesReadRounds)"]),
    ("raft::tests::bank::an_expired_lease_serves_no_follower", &["Replica(AnswersFollowersWithoutLease)"]),
    ("raft::tests::bank::a_vote_waits_for_the_disk", &["Replica(AnswersBeforeMeta)"]),
    ("raft::tests::bank::two_single_steps_from_one_configuration", &["Replica(SkipsJoint)"]),
    (
        "raft::tests::conformance::claims_fail_where_bugs_are_planted",
        &[
            "Replica(CountsWipedDisk)",
            "Replica(BootstrapsByMajority)",
            "Replica(KeepsTruncatedMembership)",
            "Replica(ForgetsGrantedLease)",
            "Replica(KeepsLeaseOnTransfer)",
            "Replica(TrustsClocks)",
        ],
    ),
    ("raft::tests::bank::a_leader_that_cannot_receive_steps_down", &["Replica(SkipsCheckQuorum)"]),
    ("raft::tests::bank::a_node_that_cannot_receive_deposes_no_leader", &["Raft(SkipsPreVoteAndStickiness)"]),
    (
        "raft::tests::checkpoints::a_checkpoint_that_is_installed_although_it_is_overtaken_is_seen",
        &["Replica(InstallsStaleCheckpoint)"],
    ),
    ("raft::tests::bank::a_damaged_log_is_not_silently_dropped", &["Replica(DamageFallsBack)"]),
    ("raft::tests::bank::a_damaged_replica_does_not_vote", &["Replica(DamageIsTruncation)"]),
    ("raft::tests::bank::a_repair_ends_only_at_its_goal", &["Replica(RepairEndsEarly)"]),
    ("raft::tests::bank::a_vote_counts_once", &["Raft(CountsVotesTwice)"]),
    ("raft::tests::bank::only_a_vote_waits_for_the_disk", &["Raft(VotesEarly)"]),
    ("raft::tests::bank::a_lone_candidate_waits_for_its_disk", &["Raft(CountsOwnVoteEarly)"]),
    ("raft::tests::bank::a_candidate_waits_for_its_disk", &["Raft(RequestsVotesEarly)"]),
    ("raft::tests::bank::an_answer_to_a_heartbeat_waits_for_the_disk", &["Replica(AnswersHeartbeatsEarly)"]),
    ("raft::tests::bank::a_rejection_waits_for_the_disk", &["Replica(RejectsEarly)"]),
    ("vsr::tests::bank::a_state_transfer_truncates_nothing_in_advance", &["Vsr(TruncatesBeforeFetching)"]),
    (
        "vsr::tests::bank::the_later_view_wins_over_the_longer_log",
        &["Vsr(ForgetsLogView)", "Vsr(ComparesLength)"],
    ),
    (
        "vsr::tests::bank::a_new_primary_fetches_the_best_log",
        &["Vsr(StartsViewWithOwnLog)", "Vsr(ComparesView)"],
    ),
    ("vsr::tests::bank::a_backup_sets_log_view_before_it_acknowledges", &["Vsr(AcksWithStaleLogView)"]),
    ("vsr::tests::bank::a_backup_truncates_beyond_the_initial_log", &["Vsr(KeepsStaleSuffix)"]),
    ("vsr::tests::bank::a_view_starts_only_once", &["Vsr(LeadsEarly)"]),
    ("vsr::tests::bank::a_view_is_joined_durably", &["Vsr(JoinsEarly)"]),
    ("vsr::tests::bank::a_lease_delays_do_view_change", &["Vsr(JoinsViewDuringLease)"]),
    ("vsr::tests::damage::counting_a_damaged_replica_trips_an_assertion", &["Vsr(CountsDamaged)"]),
    (
        "zab::tests::synchronisation::a_history_is_durable_before_it_is_acknowledged",
        &["Zab(AcksNewLeaderEarly)"],
    ),
    (
        "zab::tests::synchronisation::a_history_is_complete_before_its_epoch_is_written",
        &["Zab(EpochBeforeHistory)"],
    ),
    ("zab::tests::synchronisation::a_history_is_not_adopted_in_part", &["Zab(AdoptsPartialHistory)"]),
    ("zab::tests::synchronisation::current_epoch_outranks_a_later_zxid", &["Zab(ComparesZxids)"]),
    ("zab::tests::synchronisation::a_leader_leads_once_its_epoch_is_durable", &["Zab(LeadsEarly)"]),
    ("zab::tests::discovery::an_accepted_epoch_survives_a_crash", &["Zab(ForgetsAccepted)"]),
    ("zab::tests::discovery::an_epoch_is_accepted_from_one_candidate_only", &["Zab(AcceptsTwice)"]),
    ("zab::tests::discovery::an_acceptance_waits_for_the_disk", &["Zab(AcceptsEarly)"]),
    ("zab::tests::discovery::the_most_recent_history_of_the_quorum_leads", &["Zab(LeadsWithStaleHistory)"]),
    (
        "zab::tests::connectivity::a_replica_that_hears_no_quorum_is_no_candidate",
        &["Zab(CampaignsWithoutQuorum)"],
    ),
    ("multipaxos::tests::bank::a_new_leader_fills_gaps", &["MultiPaxos(LeavesGaps)"]),
    ("multipaxos::tests::bank::a_lagging_proposer_gets_promises", &["MultiPaxos(IgnoresLaggingProposer)"]),
    ("multipaxos::tests::bank::a_promise_counts_once", &["MultiPaxos(CountsPromisesTwice)"]),
    (
        "multipaxos::tests::bank::conflicting_configurations_are_never_merged",
        &["MultiPaxos(ReconfiguresEarly)"],
    ),
    (
        "multipaxos::tests::bank::new_voters_hold_all_slots_before_their_configuration",
        &["MultiPaxos(AcceptsConfigurationsAhead)"],
    ),
    (
        "multipaxos::tests::bank::an_acceptor_with_an_unreadable_value_does_not_promise",
        &["MultiPaxos(DamageIsBlank)"],
    ),
    ("multipaxos::tests::bank::a_promise_waits_for_the_disk", &["MultiPaxos(PromisesEarly)"]),
    ("multipaxos::tests::bank::a_ballot_waits_for_the_disk", &["MultiPaxos(PreparesEarly)"]),
    ("multipaxos::tests::bank::an_own_promise_waits_for_the_disk", &["MultiPaxos(CountsOwnPromiseEarly)"]),
    ("multipaxos::tests::bank::a_value_beyond_a_gap_waits_for_the_disk", &["MultiPaxos(AcceptsAheadEarly)"]),
    (
        "multipaxos::tests::bank::a_lagging_leader_does_not_reuse_executed_slots",
        &["MultiPaxos(PromiseOmitsChosen)"],
    ),
    (
        "multipaxos::tests::bank::the_highest_ballot_decides",
        &["MultiPaxos(TakesFirstValue)", "MultiPaxos(IgnoresAccepted)"],
    ),
    ("pbft::tests::bank::a_lagging_replica_joins_a_later_view", &["Pbft(RefusesLaterCheckpoint)"]),
    ("pbft::tests::bank::censored_requests_are_executed", &["Pbft(IgnoresCensorship)"]),
    ("pbft::tests::bank::a_proposal_waits_for_the_disk", &["Pbft(ProposesEarly)"]),
    ("pbft::tests::bank::leaving_a_view_waits_for_the_disk", &["Pbft(LeavesViewEarly)"]),
    ("pbft::tests::bank::damage_is_not_a_shorter_log", &["Pbft(DamageIsForgotten)"]),
    (
        "storage::log::tests::planted",
        &[
            "Log(FailureIsForgotten)",
            "Log(HeaderIsNotSynced)",
            "Log(TornIsNotErased)",
            "Log(RemovalLeavesGap)",
            "Log(ChainIsNotChecked)",
            "Log(ZerosAreTheEnd)",
            "Log(ScrubIgnoresErrors)",
            "Log(MetaIsNotRepeated)",
        ],
    ),
    (
        "consensus::submitter::tests::a_token_that_is_used_again_lets_a_late_answer_serve_a_later_read",
        &["Submitter(ReusesReadTokens)"],
    ),
    (
        "etcd_machine::planted::a_transaction_that_reads_below_the_compacted_revision_is_refused",
        &["State(ReadsCompactedInTxn)"],
    ),
    ("etcd_machine::planted::watchers_are_told_what_history_holds", &["State(EventsTwice)"]),
    ("etcd_machine::planted::sessions_expire_in_whatever_groups_entries_come", &["State(ExpiresPerGroup)"]),
    ("etcd_machine::planted::a_checkpoint_holds_everything", &["State(CheckpointLosesLeases)"]),
    ("etcd_machine::planted::half_a_checkpoint_is_not_called_a_state", &["State(HalfInstallIsServed)"]),
];

/// The regression test that plants the bug of this name.
pub(super) fn of(name: &str) -> Option<&'static str> {
    REGRESSION_TESTS
        .iter()
        .find(|(_, bugs)| bugs.contains(&name))
        .map(|(regression_test, _)| *regression_test)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planted::Bug;

    #[test]
    fn every_regression_test_names_a_known_bug() {
        for name in REGRESSION_TESTS.iter().flat_map(|(_, bugs)| *bugs) {
            assert!(Bug::named(name).is_some(), "{name}");
        }
    }
}
