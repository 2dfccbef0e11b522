//! Every target on its corpus and on mutations of it: the same inputs every time.
//!
//! A failure prints its input; put it into `corpus/TARGET/` under a name that tells what it found.

mod mutate;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use fuzz::{TARGETS, Target};
use mutate::mutation;
use types::Rng;

/// Mutations of a target's corpus, in its own test and in the long test of all targets.
const MUTATIONS_SHORT: u64 = 250;
const MUTATIONS_LONG: u64 = 2000;

/// Longer ones find the same, slower.
const LEN_MAX: usize = 2048;

macro_rules! targets {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                check(stringify!($name), MUTATIONS_SHORT);
            }
        )*
        const TESTED: &[&str] = &[$(stringify!($name)),*];
    };
}

targets! {
    wire_batch trace history schedule peer_frames peer_greeting lease_talk raft_message raft_record raft_steps
    raft_recovery multipaxos_message multipaxos_record multipaxos_steps multipaxos_recovery vsr_message vsr_record vsr_steps vsr_recovery zab_message zab_record zab_steps zab_recovery pbft_message pbft_record
    gossip_packet resp_commands rdb_file memcached_commands
    otlp_json otlp_protobuf
    zookeeper_packets znode_image
    log_description log_sector log_files log_mutations log_batches kv_command kv_keys kv_values
    kv_apply kv_queries kv_checkpoint grpc_body grpc_request proc_files config_file serve_flags initial_cluster
    urls txn_syntax option_values
}

#[test]
#[ignore = "slow; `cargo xtask check fuzz` runs it"]
fn every_target_survives_many_mutations() {
    for name in TESTED {
        check(name, MUTATIONS_LONG);
    }
}

#[test]
fn every_target_is_tested_and_has_a_corpus() {
    let names: Vec<_> = TARGETS.iter().map(|target| target.name).collect();
    assert_eq!(names, TESTED);
    let corpora = files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus"));
    let mut corpora: Vec<_> = corpora.iter().filter_map(|path| path.file_stem()?.to_str()).collect();
    let mut names = names;
    corpora.sort_unstable();
    names.sort_unstable();
    assert_eq!(corpora, names);
}

#[test]
fn the_memory_of_a_target_is_counted() {
    let greedy = Target {
        name: "greedy",
        run: |data| drop(std::hint::black_box(vec![0u8; 1000 * data.len()])),
        claim: "none",
        memory: (100, 999),
    };
    assert_eq!(excess(&greedy, &[0]), None);
    assert_eq!(excess(&greedy, &[0; 101]), Some((101_000, 100 + 101 * 999)));
}

fn check(name: &str, mutations: u64) {
    let target = TARGETS.iter().find(|target| target.name == name).expect("it is in the table");
    let corpus: Vec<_> =
        corpus(name).iter().map(|file| fs::read(file).expect("a file of the corpus")).collect();
    assert!(!corpus.is_empty(), "{name} has no corpus");
    for input in &corpus {
        attempt(target, input);
    }
    for seed in 0..mutations {
        attempt(target, &mutation(&mut Rng::keyed(seed, &[1]), &corpus, LEN_MAX));
    }
}

fn attempt(target: &Target, input: &[u8]) {
    match catch_unwind(AssertUnwindSafe(|| excess(target, input))) {
        Ok(None) => {}
        Ok(Some((took, allowed))) => {
            panic!("{} took {took} bytes of memory, {allowed} are allowed, for {}", target.name, shown(input))
        }
        Err(_) => panic!("{} panicked for {}", target.name, shown(input)),
    }
}

/// What a target took at most and what it may take, if that is less.
fn excess(target: &Target, input: &[u8]) -> Option<(u64, u64)> {
    let took = allocation_counter::measure(|| (target.run)(input)).bytes_max;
    let (fixed, each) = target.memory;
    let allowed = fixed + each * input.len() as u64;
    (took > allowed).then_some((took, allowed))
}

fn shown(input: &[u8]) -> String {
    format!("{} bytes: b\"{}\"", input.len(), input.escape_ascii())
}

fn corpus(name: &str) -> Vec<PathBuf> {
    files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name))
}

/// In the order of their names.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut files: Vec<_> = entries.map(|entry| entry.expect("a readable folder").path()).collect();
    files.sort();
    files
}
