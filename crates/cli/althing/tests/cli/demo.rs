//! `althing demo` as a command. The crate `lab` checks what each guide prints.

use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use crate::process::{PROGRAM, command, failure_of, stdout_of};

#[test]
fn topics_are_listed_and_found() {
    assert!(stdout_of(&["demo"]).lines().any(|line| line.starts_with("sagas ")));
    assert!(stdout_of(&["demo", "Saga"]).contains("cancelled the hotel"));
    assert_eq!(stdout_of(&["demo", "two-phase", "commit"]), stdout_of(&["demo", "2pc"]));
    assert!(failure_of(&["demo", "cooking"]).contains("althing demo lists the topics"));
}

#[test]
fn a_seed_chooses_the_run_unless_the_text_tells_of_one() {
    let with = |seed| stdout_of(&["demo", "caches", "--seed", seed]);
    assert_eq!(with("1"), stdout_of(&["demo", "caches"]));
    assert_ne!(with("1"), with("2"));
    assert!(failure_of(&["demo", "paxos", "--seed", "2"]).contains("#guide=paxos"));
    assert!(failure_of(&["demo", "failover", "--seed", "2"]).contains("real members"));
}

#[test]
fn a_failover_loses_no_write_and_leaves_no_member() {
    // The members inherit descriptor 3, so the output ends only once all of them have.
    let (mut reader, writer) = UnixStream::pair().unwrap();
    let script = ["-c", r#"exec "$0" demo failover 3>&1"#, PROGRAM];
    let ended = command("sh").args(script).stdout(OwnedFd::from(writer)).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    let mut output = String::new();
    reader.set_nonblocking(true).unwrap();
    reader.read_to_string(&mut output).expect("no member outlives the demo");
    assert!(output.contains("Verdict: 200 writes acknowledged, 0 lost."), "{output}");
    assert_eq!(output.matches(" serves at ").count(), 3, "{output}");
}
