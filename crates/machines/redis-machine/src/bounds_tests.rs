//! Small commands that would take much memory, and scripts at the edge of theirs.

use state_machine::{EntryContext, StateMachine, Version};
use types::{Slot, WallTime};

use crate::limits::{ELEMENT_BYTES_MAX, REPLY_BYTES_MAX};
use crate::{Batch, Machine, Output, RdbError, Request, rdb};

fn apply(machine: &mut Machine, commands: &[Vec<&str>]) -> String {
    let mut batch = Batch::default();
    for args in commands {
        batch.commands.push(&args.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>());
    }
    let (at, mut outcomes) =
        (EntryContext { slot: Slot(1), wall: WallTime(1), seed: 0, version: Version::SUPPORTED }, Vec::new());
    machine.apply(&at, vec![Some(Request::Batch(batch))], &mut outcomes).unwrap();
    String::from_utf8_lossy(&outcomes[0].replies).trim_end().replace("\r\n", " ")
}

fn run(machine: &mut Machine, lines: &str) -> String {
    apply(machine, &lines.split("; ").map(|line| line.split(' ').collect()).collect::<Vec<_>>())
}

#[test]
fn a_transaction_stops_growing_at_its_limit() {
    let mut machine = Machine::default();
    run(&mut machine, "setrange big 16777215 x");
    // Copies share their bytes, but each counts in full.
    let copies: String = (0..70).map(|number| format!("copy big {number}; ")).collect();
    let reply = run(&mut machine, &format!("multi; {copies}dbsize; exec"));
    assert_eq!(reply.matches("-OOM").count(), 6, "{reply}");
    assert!(reply.ends_with(":65"), "{reply}");
}

#[test]
fn a_reply_without_strings_counts_against_the_limit() {
    let mut out = Output::new(false);
    // Zeroed pages take no memory until they are written.
    out.bytes = vec![0; REPLY_BYTES_MAX + 4096];
    out.bytes.truncate(REPLY_BYTES_MAX);
    assert!(!out.reply(|out| {
        (0..100).for_each(|_| out.null());
        Ok(())
    }));
    assert!(out.reply(|out| {
        out.ok();
        Ok(())
    }));
    assert_eq!(&out.bytes[REPLY_BYTES_MAX..], b"-ERR the reply exceeds the size limit\r\n+OK\r\n");
}

#[test]
fn names_that_every_pending_entry_repeats_are_short() {
    let (mut machine, name) = (Machine::default(), "n".repeat(1025));
    run(&mut machine, "xadd s 1-1 f v; xgroup create s g 0");
    for command in [
        "xgroup create s NAME 0",
        "xgroup createconsumer s g NAME",
        "xreadgroup group g NAME streams s >",
        "xclaim s g NAME 0 1-1 force",
        "xautoclaim s g NAME 0 0",
    ] {
        assert!(run(&mut machine, &command.replace("NAME", &name)).contains("exceeds 1024"), "{command}");
        assert!(!run(&mut machine, &command.replace("NAME", &name[1..])).starts_with('-'), "{command}");
    }
}

#[test]
fn an_element_that_no_snapshot_could_send_is_not_restored() {
    let list_of_one = |len: usize| {
        let body = [&[1, 1, 0x80][..], &(len as u32).to_be_bytes(), &vec![0; len]].concat();
        rdb::restore_value(&body, u64::MAX).map(drop)
    };
    assert_eq!(list_of_one(ELEMENT_BYTES_MAX), Ok(()));
    assert!(matches!(list_of_one(ELEMENT_BYTES_MAX + 1), Err(RdbError::OverLimit(_))));
}

#[test]
fn a_stack_that_grows_at_the_edge_of_the_used_interpreter_changes_no_result() {
    // The garbage is about 32 KiB for each step. Some numbers of steps leave too little of the 8 MiB for the stack of `unpack`.
    // It is a table, because building that much of strings would use up the budget of a script in the log.
    let script = &format!(
        "for step = 1, tonumber(ARGV[1]) do local garbage = {{{}}} end
        return select('#', unpack({{}}, 1, 7000))",
        "nil,".repeat(2048)
    );
    for steps in 244..262 {
        let reply = apply(&mut Machine::default(), &[vec!["eval", script, "0", &steps.to_string()]]);
        assert_eq!(reply, ":7000", "after {steps} steps");
    }
}
