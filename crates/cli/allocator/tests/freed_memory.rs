//! What `allocator::configure` sets is in force.
#![cfg(target_os = "linux")]

use std::time::Duration;

fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux has this file");
    let line =
        status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("the status has this line");
    line.trim_end_matches("kB").trim().parse().expect("it is a number")
}

#[test]
fn memory_that_another_thread_frees_returns_to_the_system_while_its_owner_is_idle() {
    allocator::configure();
    let mut blocks = Vec::from_iter((0..200_000).map(|_| Some(Box::new([1_u8; 500]))));
    blocks.iter_mut().step_by(4).for_each(|block| *block = None);
    let full_kib = resident_kib();
    let free = move || {
        drop(blocks);
        (0..600).any(|_| {
            budget::memory::measure();
            std::thread::sleep(Duration::from_millis(100));
            resident_kib() < full_kib / 3
        })
    };
    assert!(std::thread::spawn(free).join().unwrap(), "{} of {full_kib} KiB are resident", resident_kib());
}
