//! `althing lock` and `althing elect`: one holder at a time, and none that does not know that it has lost.

use rustix::process::Signal;

use crate::process::{Server, althing, command, run, spawn, text};

#[test]
fn a_command_runs_with_its_fencing_number_and_its_exit_code_is_passed_on() {
    let server = Server::start();
    let script = "echo revision $ALTHING_LOCK_REVISION; exit 7";
    let output = run(&server.with_endpoint(&["lock", "l", "--", "sh", "-c", script]));
    assert_eq!(output.status.code(), Some(7));
    assert_eq!(text(&output.stdout), "revision 2\n");
    // Released: the next one holds it at once, with a higher number.
    let output = run(&server.with_endpoint(&["lock", "l", "--", "sh", "-c", script]));
    assert_eq!(text(&output.stdout), "revision 4\n");
}

#[test]
fn the_second_holder_waits_for_the_first() {
    let server = Server::start();
    let mut first = spawn(&server.with_endpoint(&["lock", "l"]));
    first.wait_for_line("holding l").unwrap();
    let mut second = spawn(&server.with_endpoint(&["lock", "l"]));
    crate::process::wait_for("the second to queue up", || {
        (server.client(&["get", "l/", "--prefix", "--count-only"]) == "2\n").then_some(())
    });
    assert!(second.said().is_empty());

    first.signal(Signal::TERM).unwrap();
    assert!(first.wait().unwrap().success());
    second.wait_for_line("holding l").unwrap();
    second.signal(Signal::INT).unwrap();
    assert!(second.wait().unwrap().success());
    assert_eq!(server.client(&["get", "l/", "--prefix", "--count-only"]), "0\n");
}

/// The command must be dead before the lease can have passed to somebody else. The holder prints this warning only while the lease
/// still runs; the tests of `client::session` check when.
#[test]
fn a_command_whose_lease_cannot_be_renewed_is_stopped() {
    let server = Server::start();
    let lock = ["lock", "l", "--ttl", "2", "--", "sh", "-c", "echo started; exec sleep 100"];
    let mut holder = spawn(&server.with_endpoint(&lock));
    holder.wait_for_line("started").unwrap();
    server.process.signal(Signal::STOP).unwrap();
    holder.wait_for_line("cannot renew the lease").unwrap();
    server.process.signal(Signal::CONT).unwrap();
    assert!(!holder.wait().unwrap().success());
}

#[test]
fn a_command_whose_lock_is_broken_is_stopped() {
    let server = Server::start();
    let lock = ["lock", "l", "--", "sh", "-c", "echo started; exec sleep 1000"];
    let mut holder = spawn(&server.with_endpoint(&lock));
    holder.wait_for_line("started").unwrap();
    server.client(&["locks", "break", "l"]);
    holder.wait_for_line("the lease of l was lost").unwrap();
    assert_eq!(holder.wait().unwrap().code(), Some(1));
}

#[test]
fn the_commands_children_end_however_the_holder_does() {
    use std::io::{BufRead, BufReader};

    let server = Server::start();
    for (end, script) in [("break", "wait"), ("term", "wait"), ("kill", "wait"), ("exit", "true")] {
        let script = format!("(sleep 60; echo survived) & sleep 0.2; echo started; {script}");
        let mut command = althing(&server.with_endpoint(&["lock", end, "--", "sh", "-c", &script]));
        let mut holder = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(holder.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "started");
        match end {
            "break" => drop(server.client(&["locks", "break", end])),
            "term" => rustix::process::kill_process(rustix::process::Pid::from_child(&holder), Signal::TERM)
                .unwrap(),
            "kill" => holder.kill().unwrap(),
            _ => {}
        }
        assert!(lines.next().is_none(), "{end}");
        assert_eq!(holder.wait().unwrap().success(), end == "exit", "{end}");
    }
}

#[test]
fn a_command_reaches_the_locks_keyspace_and_fails_if_the_lock_was_broken_meanwhile() {
    let server = Server::start();
    server.client(&["keyspace", "create", "jobs"]);
    for kind in ["consensus", "write"] {
        let lock = [
            "--keyspace",
            "jobs",
            "lock",
            "l",
            "--kind",
            kind,
            "--",
            env!("CARGO_BIN_EXE_althing"),
            "locks",
            "break",
            "l",
        ];
        assert!(server.client_failure(&lock).contains("the lease of l was lost"));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs util-linux's script and GNU's timeout")]
fn a_command_can_read_the_terminal_and_its_caller_gets_it_back() {
    use std::io::Write;
    use std::process::Stdio;

    // BusyBox has programs of both names, with other options.
    for program in ["script", "timeout"] {
        if !command(program).arg("--version").output().is_ok_and(|output| output.status.success()) {
            // `eprintln!` would be captured, and hidden.
            writeln!(std::io::stderr(), "not run: the test of a terminal needs `{program}`").unwrap();
            return;
        }
    }
    let server = Server::start();
    let lock = server.with_endpoint(&["lock", "l"]).join(" ");
    let script = format!(
        "\"$PROGRAM\" {lock} -- timeout --foreground 60 sh -c 'read a; echo job:$a'; read b; echo caller:$b"
    );
    let mut command = command("script");
    command
        .args(["-qec", &script, "/dev/null"])
        .envs([("SHELL", "/bin/sh"), ("PROGRAM", env!("CARGO_BIN_EXE_althing"))]);
    let mut terminal = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut keyboard = terminal.stdin.take().unwrap();
    keyboard.write_all(b"one\ntwo\n").unwrap();
    let screen = text(&terminal.wait_with_output().unwrap().stdout);
    assert!(screen.contains("job:one") && screen.contains("caller:two"), "{screen}");
}

#[test]
fn the_next_candidate_leads_when_the_first_resigns() {
    let server = Server::start();
    let mut observer = spawn(&server.with_endpoint(&["elect", "e"]));
    let mut first = spawn(&server.with_endpoint(&["elect", "e", "anna"]));
    first.wait_for_line("elected in e").unwrap();
    observer.wait_for_line("anna leads").unwrap();
    let mut second = spawn(&server.with_endpoint(&["elect", "e", "berta"]));
    first.signal(Signal::INT).unwrap();
    assert!(first.wait().unwrap().success());
    second.wait_for_line("elected in e").unwrap();
    observer.wait_for_line("berta leads").unwrap();
}
