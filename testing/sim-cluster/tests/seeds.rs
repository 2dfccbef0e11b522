//! The gate's few seeds, and the command line. Longer searches are in `cargo xtask check cluster`.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

#[path = "../src/watchdog.rs"]
mod watchdog;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cluster::process::Process;
use event_schema::{Kind, Reader};
use watchdog::Watchdog;

/// Leaves a seed few choices, so that a test keeps its meaning when the generator changes.
const SCRIPTED: &str = "--plain --members 3 --protocol raft --schedule faults";

#[test]
#[ignore = "slow; `cargo xtask check cluster/replay` runs it"]
fn a_seed_with_logins_tls_knobs_and_buggify_holds_with_one_hash_in_two_processes() {
    let dir = tempfile::tempdir().unwrap();
    let features = "--plain --with authentication --with peer-tls --with knobs --with buggify";
    let (code, output) =
        run(dir.path(), &format!("--seed 11 {features} --service etcd --service memcached --twice"));
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("each with one hash in two processes"), "{output}");
}

#[test]
fn settings_limited_users_and_client_tls_hold_while_a_member_is_down() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 1s for 9s crash n1").unwrap();
    let extras = "--service settings --service limited-users --service client-tls";
    let (code, output) = run(dir.path(), &format!("--seed 1 {extras} {SCRIPTED}"));
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn keyspaces_survive_a_power_loss_of_all_members_and_the_trace_shows_it() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 1s for 9s crash all point=sync").unwrap();
    let (code, output) =
        run(dir.path(), &format!("--seed 1 --service redis --service zookeeper {SCRIPTED} --trace trace"));
    assert_eq!(code, Some(0), "{output}");
    let trace = fs::read(dir.path().join("trace")).unwrap();
    let reader = Reader::new(&trace[..]).unwrap();
    let members = reader.header().nodes.len();
    assert_eq!(reader.filter(|event| event.as_ref().unwrap().kind == Kind::Restart).count(), members);
}

#[test]
fn a_failed_replica_of_system_restarts_within_its_process() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 1s for 2s disk all fault=eio act=sync").unwrap();
    let (code, output) =
        run(dir.path(), &format!("--seed 1 --service sagas --service gateway {SCRIPTED} --logs"));
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("a replica has stopped") && !output.contains(" crash "), "{output}");
}

#[test]
fn a_standby_is_added_in_full_although_its_client_disconnects_halfway() {
    let dir = tempfile::tempdir().unwrap();
    let faults = "at 1s for 500ms slowdisk all extra=100ms\nat 1200ms for 1s operator n1 do=grow\nat 1280ms for 1ms reset all";
    fs::write(dir.path().join("faults"), faults).unwrap();
    let (code, output) = run(
        dir.path(),
        "--seed 2 --service memcached --plain --members 5 --protocol raft --schedule faults --logs",
    );
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("is_learner: false }: the client left before the answer"), "{output}");
    assert!(!output.contains("MemberPromoteRequest"), "{output}");
}

/// The reset fails the peers' attempts to reach the dead member, before they miss it. The command used to keep it, and exit with 0.
#[test]
fn a_replacement_that_cannot_tell_whether_its_member_runs_fails_and_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let faults =
        "at 1s for 1ms operator n2 do=replace-dead\nat 1060ms for 14s cut n2\nat 2400ms for 1ms reset all";
    fs::write(dir.path().join("faults"), faults).unwrap();
    let (code, output) = run(dir.path(), &format!("--seed 1 --service memcached {SCRIPTED} --logs"));
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("--no-wait --wait 20s: exit code 1"), "{output}");
}

/// The seed's remainder chooses this step of `disks`.
#[test]
fn a_keyspace_is_created_although_a_disk_is_found_old_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "").unwrap();
    let (code, output) =
        run(dir.path(), &format!("--seed 12 --with disks --service memcached {SCRIPTED} --logs"));
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("replaced the new groups"), "{output}");
}

/// The members' first turns are 20 s apart, so one falls into the outage. The default interval would end long after the run.
#[test]
fn a_complete_backup_follows_a_partial_one_once_the_quorum_is_back() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 0s for 30s cut n1\nat 0s for 30s cut n2").unwrap();
    let (code, output) = run(dir.path(), &format!("--seed 1 --service outside-hangs {SCRIPTED} --logs"));
    assert_eq!(code, Some(0), "{output}");
    let (_, after) = output.split_once(" is partial: ").expect("a backup is partial");
    assert!(after.contains("took a backup"), "{output}");
}

/// The cut comes just before the member notices that it is stalled, and holds up its next renewal for three seconds.
#[test]
fn a_stalled_member_disconnects_zookeeper_clients_while_a_session_renewal_hangs() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 0s for 14s slowdisk n1 extra=14s\nat 6400ms for 6s cut n1")
        .unwrap();
    let (code, output) = run(dir.path(), &format!("--seed 3 --service zookeeper {SCRIPTED} --logs"));
    assert_eq!(code, Some(0), "{output}");
    let (_, rest) = output.split_once("ZooKeeper reads: no connection was more than ").unwrap();
    let seconds: f64 = rest.split_once("s behind").unwrap().0.parse().unwrap();
    assert!(seconds < 8.0, "{output}");
}

/// Any even seed will do: all are hosts, and a silent one is given up after five seconds.
#[test]
fn a_memory_only_keyspace_is_emptied_when_one_host_restarts_and_another_stays_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 1s for 16s cut n3\nat 2s for 500ms crash n2").unwrap();
    let (code, output) = run(dir.path(), &format!("--seed 10 --service memory-only {SCRIPTED} --logs"));
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("emptied 1 times"), "{output}");
}

/// Each change of a user used to restart the hand-over of the leaving member's keys, which takes seconds.
#[test]
fn a_member_leaves_an_eventual_keyspace_while_users_keep_changing() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 1s for 1s operator n1 do=grow").unwrap();
    let (code, output) =
        run(dir.path(), &format!("--seed 1 --service eventual --service acl-users {SCRIPTED}"));
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn waiting_clients_are_served_beside_slow_and_impatient_neighbours_and_through_a_pause() {
    let dir = tempfile::tempdir().unwrap();
    let faults = [
        "at 0s for 3s operator n1 do=slow-command",
        "at 0s for 3s operator n1 do=give-up",
        "at 4s for 2s operator n2 do=long-scripts",
        "at 7s for 1500ms pause n3",
    ];
    fs::write(dir.path().join("faults"), faults.join("\n")).unwrap();
    let (code, output) =
        run(dir.path(), &format!("--seed 1 --with mild --service memcached {SCRIPTED} --json"));
    assert_eq!(code, Some(0), "{output}");
    for part in [r#""mild":true"#, r#""excuses":{}"#, r#""memcached":1"#] {
        assert!(output.contains(part), "{output}");
    }
}

/// One of the pauses moves the coordinator.
#[test]
fn transactions_get_their_outcomes_and_listeners_stay_while_each_member_pauses() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(
        dir.path().join("faults"),
        "at 0s for 3s pause n1\nat 5s for 3s pause n2\nat 10s for 3s pause n3",
    )
    .unwrap();
    // Whether a pause meets a request at the leader depends on the order of threads, which any change of the server shifts.
    let meets_a_request = |seed: u64| {
        let (code, output) =
            run(dir.path(), &format!("--seed {seed} --with mild --service sql {SCRIPTED} --json"));
        assert_eq!(code, Some(0), "{output}");
        let (report, _) = output.split_once('\n').unwrap();
        report.contains("the next leader answers for a lost one")
    };
    assert!((1..=4).any(meets_a_request), "no seed lost a leader during a request");
}

/// The page's table is the budget. A job that gets shorter changes it too, so that the gain is kept.
#[test]
fn jobs_take_the_round_trips_that_are_published() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "").unwrap();
    let (code, output) = run(dir.path(), &format!("--seed 1 --service round-trips {SCRIPTED} --logs"));
    assert_eq!(code, Some(0), "{output}");
    let table = Vec::from_iter(output.lines().filter(|line| line.starts_with('|'))).join("\n");
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/internals/request-costs.md");
    let is_published = fs::read_to_string(page).unwrap().contains(&format!("\n\n{table}\n\n"));
    assert!(is_published, "request-costs.md has other counts than these:\n{table}");
}

#[test]
fn a_seed_that_outlasts_the_watchdog_fails_with_its_replay_line() {
    let dir = tempfile::tempdir().unwrap();
    let (code, output) = run(dir.path(), "--seed 5 --service locks --timeout 0");
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("replay: cargo xtask sim cluster --seed 5 --service locks "), "{output}");
}

#[test]
fn the_watchdog_reports_a_slow_process_and_kills_only_one_that_spins_without_progress() {
    let dir = tempfile::tempdir().unwrap();
    let watchdog = Watchdog {
        timeout: Duration::from_secs(60),
        progress_file: &dir.path().join("progress"),
        spin_limit: Duration::from_millis(200),
        slow_interval: Duration::from_millis(100),
    };
    let watch = |script: &str| {
        let child = Process::start(Command::new("sh").args(["-c", script]).current_dir(dir.path())).unwrap();
        let mut reports = 0;
        (watchdog.wait(child, |_| reports += 1).map_err(|error| error.to_string()), reports)
    };
    assert!(watch("while :; do :; done").0.unwrap_err().contains("a thread spins"));
    let (idle, reports) = watch("sleep 1");
    assert!(idle.is_ok() && reports > 0, "{idle:?} after {reports} reports");
    let (busy, _) = watch("(sleep 1; : > stop) & until [ -e stop ]; do echo >> progress; done");
    assert_eq!(busy, Ok(()));
}

#[test]
fn a_schedule_with_an_unknown_action_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 1s for 1s operator n1 do=dance").unwrap();
    let (code, output) = run(dir.path(), "--schedule faults");
    assert_eq!(code, Some(2), "{output}");
    assert!(output.contains("operator n1 do=dance` is not simulated"), "{output}");
}

#[test]
fn a_run_that_cannot_happen_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("faults"), "at 1s for 1s crash n9").unwrap();
    for (line, reason) in [
        ("--schedule faults", "cannot happen"),
        ("--protocol pbft --service redis", "redis cannot run with BFT"),
        ("--mirror --lasting", "lasting cannot run with mirror"),
        ("--with mild --with knobs", "knobs cannot run with mild"),
        ("--without nothing", "no feature, service or knob"),
    ] {
        let (code, output) = run(dir.path(), line);
        assert!(code == Some(2) && output.contains(reason), "{output}");
    }
}

fn run(dir: &Path, line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim-cluster"));
    let output = command.args(line.split(' ')).current_dir(dir).output().expect("the simulator starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}
