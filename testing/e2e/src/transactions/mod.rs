//! Distributed transactions over real PostgreSQL, MariaDB and MySQL servers.

pub mod api;
mod bank;
pub mod databases;
mod durability;
mod failover;
pub mod for_scripts;
mod go;
mod logins;
mod lost_commits;
mod mariadb_traps;
pub mod members;
mod outbox_bank;
mod outbox_keys;
mod outbox_load;
mod postgres_traps;
mod python;
mod rehearsal;
mod relay;
mod rig;
pub mod stuck_service;
mod teller;
mod usage;

use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::Althing;

use self::databases::Engine;
use self::rig::{Rig, Servers};

/// `e2e transactions`. Without a part: one member, then all, are killed between the phases of a transaction.
#[derive(Clone, Debug, clap::Args)]
pub struct TransactionsOptions {
    #[command(subcommand)]
    part: Option<Part>,
    /// The members' election time-out in milliseconds
    #[arg(long, global = true, value_name = "MS", default_value_t = 1000)]
    election_timeout: u64,
    /// Use MySQL 8 in the place of MariaDB
    #[arg(long, global = true)]
    mysql: bool,
    /// Use the newest PostgreSQL and MySQL of conda-forge
    #[arg(long, global = true, conflicts_with = "mysql")]
    newest: bool,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Part {
    /// The known traps of both databases, TLS, bad input and the bank example
    Traps {
        /// Only the cases whose names contain one of these
        only: Vec<String>,
    },
    /// Values beside each database's own driver, sessions, PgBouncer and the Python package
    Clients {
        /// Arguments of pytest
        #[arg(last = true)]
        arguments: Vec<String>,
    },
    /// The Go package's tests
    Go,
    /// Clients for Go, Java and TypeScript, generated from the OpenAPI document
    Generated,
    /// A bank in Go and in Django, with an outbox, while everything is killed and PostgreSQL's synchronous standby is promoted
    OutboxBank {
        /// For how long
        #[arg(long, default_value_t = 300)]
        seconds: u64,
    },
    /// A topic with three subscribers, one of them dead, under a memory limit and kills; then one that reaches its bound
    OutboxLoad {
        /// For how long
        #[arg(long, default_value_t = 600)]
        seconds: u64,
        /// Messages a second
        #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
        rate: u32,
    },
    /// A subscriber that takes 20 ms a call gets messages with 100 keys, while leaders are killed
    OutboxKeys {
        /// For how long
        #[arg(long, default_value_t = 60)]
        seconds: u64,
    },
    /// A SQLAlchemy bank on the installed wheel, while it, members, databases and connections are killed
    OrmBank {
        /// For how long
        #[arg(long, default_value_t = 300)]
        seconds: u64,
    },
    /// Transfers by 16 clients while members, databases and connections are killed
    Bank {
        /// For how long
        #[arg(long, default_value_t = 300)]
        seconds: u64,
        /// Each client's pause between two transfers
        #[arg(long, value_name = "MS", default_value_t = 100)]
        pause: u64,
    },
}

/// Runs the suite.
///
/// # Errors
/// A check fails, or a program cannot be had.
pub fn run(althing: &Althing, options: &TransactionsOptions) -> anyhow::Result<()> {
    let members = if matches!(
        options.part,
        Some(Part::Traps { .. } | Part::Clients { .. } | Part::Go | Part::Generated)
    ) {
        1
    } else {
        althing.nodes()
    };
    if matches!(options.part, Some(Part::Traps { .. })) && !options.mysql && !options.newest {
        logins::install_mariadb_plugins()?;
    }
    let flags = [format!("--election-timeout={}", options.election_timeout)];
    tokio::runtime::Runtime::new()?.block_on(async {
        if let Some(Part::OutboxLoad { seconds, rate }) = options.part {
            return outbox_load::run(althing, &flags, Duration::from_secs(seconds), rate).await;
        }
        if let Some(Part::OutboxKeys { seconds }) = options.part {
            return outbox_keys::run(althing, &flags, Duration::from_secs(seconds)).await;
        }
        let rig = &mut Rig::start(
            althing,
            members,
            &flags,
            if matches!(options.part, Some(Part::OutboxBank { .. })) { &["redis"] } else { &[] },
            match (options.newest, options.mysql) {
                (true, _) => Servers::Newest,
                (false, true) => Servers::PostgresAnd(Engine::Mysql),
                (false, false) => Servers::PostgresAnd(Engine::Mariadb),
            },
        )
        .await?;
        let result = match &options.part {
            None => failover::run(rig).await,
            Some(Part::Traps { only }) => traps(rig, only).await,
            Some(Part::Clients { arguments }) => python::clients(rig, arguments),
            Some(Part::Go) => go::test(rig),
            Some(Part::Generated) => python::generated(rig),
            Some(Part::OutboxBank { seconds }) => outbox_bank::run(rig, Duration::from_secs(*seconds)).await,
            Some(Part::OutboxLoad { .. } | Part::OutboxKeys { .. }) => {
                unreachable!("it needs no databases, and has run")
            }
            Some(Part::OrmBank { seconds }) => python::bank(rig, Duration::from_secs(*seconds)).await,
            Some(Part::Bank { seconds, pause }) => {
                bank::run(rig, Duration::from_secs(*seconds), Duration::from_millis(*pause)).await
            }
        };
        if result.is_err() {
            (0..members).for_each(|index| {
                eprintln!("member {}:\n{}", index + 1, rig.members.cluster.log_tail(index))
            });
        }
        result
    })
}

async fn traps(rig: &mut Rig, only: &[String]) -> anyhow::Result<()> {
    let mut passed = 0;
    macro_rules! cases {
        ($($case:path,)*) => {$(
            let name = stringify!($case);
            if only.is_empty() || only.iter().any(|part| name.contains(part)) {
                Box::pin($case(rig)).await.context(name)?;
                println!("ok  {name}");
                passed += 1;
            }
        )*};
    }
    cases![
        rehearsal::a_database_that_cannot_prepare_serves_lone_branches,
        rehearsal::a_database_in_which_recovery_fails_is_refused,
        rehearsal::a_role_that_the_user_cannot_become_is_named_and_prepares_nothing,
        rehearsal::a_publication_of_all_tables_is_refused_and_one_of_some_is_not,
        rehearsal::a_lost_grant_comes_back_and_a_revoked_one_is_named,
        postgres_traps::prepare_is_silent_after_a_failure_or_outside_a_transaction,
        postgres_traps::temporary_tables_and_notifications_cannot_be_prepared,
        postgres_traps::a_rollback_overtakes_a_slow_prepare,
        postgres_traps::a_late_prepare_is_found_while_another_branch_is_stuck,
        postgres_traps::the_scan_follows_the_record_and_leaves_foreign_branches,
        postgres_traps::a_lost_answer_is_settled_by_the_transaction_status,
        postgres_traps::a_rollback_by_hand_is_reported_until_forgotten,
        postgres_traps::a_branch_survives_a_crash_and_a_change_of_user,
        mariadb_traps::an_attached_branch_is_unknown_to_other_connections,
        mariadb_traps::a_failed_statement_does_not_spoil_the_branch,
        mariadb_traps::a_branch_that_changed_nothing_survives_a_crash,
        mariadb_traps::the_format_number_does_not_separate_coordinators,
        mariadb_traps::a_prepared_connection_stays_out_of_the_pool,
        mariadb_traps::ddl_is_refused_and_myisam_writes_are_reported,
        mariadb_traps::unsafe_settings_are_named,
        mariadb_traps::the_marker_row_tells_the_true_outcome,
        lost_commits::a_commit_in_one_phase_ends_as_its_database_says,
        lost_commits::a_lagging_replica_is_reported,
        durability::a_loss_is_reported_after_the_new_primary_has_restarted,
        durability::a_commit_waits_for_the_synchronous_standby,
        durability::a_commit_waits_for_the_semi_synchronous_replica,
        logins::mariadb_takes_ed25519,
        logins::a_client_certificate_logs_in,
        logins::libpqs_demands_of_the_server_are_checked,
        logins::a_url_without_options_uses_tls_where_the_server_admits_it,
        logins::certificates_from_openssl_work_or_are_explained,
        lost_commits::a_restored_cluster_leaves_the_choice_to_an_operator,
        lost_commits::old_disks_are_a_fork_and_a_restart_is_none,
        lost_commits::a_commit_by_hand_is_reported_and_is_no_fork,
        lost_commits::an_uncommitted_marker_counts_for_nothing,
        usage::parameters_are_bound_and_values_come_back_exactly,
        usage::bad_input_leaves_nothing_prepared,
        usage::a_session_setting_ends_with_its_transaction,
        usage::a_frozen_leader_loses_its_unprepared_locks,
        usage::tls_is_verified_and_passwords_stay_hidden,
        usage::an_address_that_is_not_allowed_is_never_dialled,
        usage::the_bank_example_runs,
    ];
    ensure!(passed > 0, "no case has such a name");
    Ok(())
}
