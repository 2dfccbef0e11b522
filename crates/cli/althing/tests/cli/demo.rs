//! `althing demo` as a command. The crate `lab` checks what each guide prints.

use std::net::TcpStream;

use crate::process::{failure_of, stdout_of};

#[test]
fn topics_are_listed_and_found() {
    assert!(stdout_of(&["demo"]).lines().any(|line| line.starts_with("sagas ")));
    assert!(stdout_of(&["demo", "Saga"]).contains("cancelled the hotel"));
    assert!(failure_of(&["demo", "cooking"]).contains("althing demo lists the topics"));
}

#[test]
fn a_failover_loses_no_write_and_leaves_no_member() {
    let output = stdout_of(&["demo", "failover"]);
    assert!(output.contains("Verdict: 200 writes acknowledged, 0 lost."), "{output}");
    let members = output.lines().filter_map(|line| line.split_once(" serves at "));
    assert_eq!(members.filter(|(_, address)| TcpStream::connect(address).is_err()).count(), 3);
}
