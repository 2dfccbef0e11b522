//! Values apart from their pairs: nobody can tell, and the migration can be interrupted at any step.

use etcd_machine::*;
use state_machine::Version;
use storage::Engine;
use types::Wire;

use crate::generate::Generator;
use crate::harness::{put, range};
use crate::observed::Replica;

const OLD: Version = Version(2);
const LATEST: u8 = 1;
const VERSIONS: u8 = 2;
const VALUES: u8 = 10;

/// One log at three replicas: one stays at the old version, one migrates at once, and one meets every interruption.
#[test]
fn the_new_layout_answers_like_the_old_one_through_restarts_checkpoints_and_a_migration() {
    let mut steps_half_migrated = 0;
    for seed in 0..30 {
        let mut generator = Generator { has_large_values: true, ..Generator::new(seed) };
        let [mut old, mut eager, mut troubled] = [OLD; 3].map(Replica::new);
        let raised_at = generator.rng.below(100);
        for step in 0..200 {
            let place = format!("seed {seed} step {step}");
            if step == raised_at {
                old.raise(OLD);
                eager.raise(Version::SUPPORTED);
                troubled.raise(Version::SUPPORTED);
                migrate(&mut eager);
            }
            let commands = 0..=generator.rng.below(3);
            let bodies: Vec<_> = commands.map(|_| generator.command(old.kv.revision()).to_bytes()).collect();
            let expected = old.append(bodies.clone()).unwrap();
            assert_eq!(eager.append(bodies.clone()).unwrap(), expected, "{place}");
            assert_eq!(troubled.append(bodies).unwrap(), expected, "{place}");
            interrupt(&mut generator, &mut troubled, &mut eager);
            steps_half_migrated += u32::from(troubled.kv.is_migration_due());
            assert_eq!(troubled.kv.digest().unwrap(), eager.kv.digest().unwrap(), "{place}");
            let request = generator.range(old.kv.revision());
            let read = |replica: &Replica| replica.kv.reader().range(&request).ok();
            assert_eq!(read(&troubled), read(&old), "{place}: {request:?}");
            if step % 10 == 0 {
                assert_eq!(everything(&troubled), everything(&old), "{place}");
            }
        }
        assert_no_large_row_and_no_lost_space(&mut troubled);
    }
    assert!(steps_half_migrated > 300, "{steps_half_migrated}");
}

fn interrupt(generator: &mut Generator, replica: &mut Replica, other: &mut Replica) {
    match generator.rng.below(40) {
        0..12 => replica.kv.migrate(generator.rng.below(1500) as usize).unwrap(),
        12..20 => replica.kv.sweep(generator.rng.below(9) as usize).unwrap(),
        20..24 => replica.engine.persist().unwrap(),
        24..28 => {
            replica.engine.inner.crash();
            replica.reopen();
            replica.replay().unwrap();
        }
        28..31 => replica.reopen(),
        31..34 => other.install_from(replica),
        34 => replica.install_from(other),
        _ => {}
    }
}

fn migrate(replica: &mut Replica) {
    while replica.kv.is_migration_due() {
        replica.kv.migrate(1000).unwrap();
    }
}

/// The hash, all of history, a backup, and a listing at the compacted revision.
fn everything(replica: &Replica) -> (KvHash, Vec<RevisionEvents>, Vec<NumberedChange>, Page) {
    let reader = replica.kv.reader();
    let floor = reader.compact_revision().unwrap();
    let history = reader.events(b"\0", b"\0", floor, Revision::MAX, usize::MAX).unwrap();
    let changes = reader.backup().unwrap().changes().unwrap().map(Result::unwrap).collect();
    let listed = reader.list(RangeRequest { revision: floor, ..range("\0", "\0") }).unwrap().page(usize::MAX);
    (reader.hash(0).unwrap(), history.events, changes, listed.unwrap())
}

fn assert_no_large_row_and_no_lost_space(replica: &mut Replica) {
    migrate(replica);
    let largest = [LATEST, VERSIONS].into_iter().flat_map(|space| replica.row_sizes(space)).max();
    assert!(largest.unwrap_or(0) < 256 + 20, "{largest:?}");
    replica.run(Command::Put(put("last", ""))).unwrap();
    replica.run(Command::Compact { revision: replica.kv.revision() }).unwrap();
    replica.sweep();
    let (_, all) = replica.kv.reader().range(&range("\0", "\0")).unwrap();
    assert_eq!(replica.row_sizes(VALUES).len(), all.kvs.iter().filter(|kv| kv.value.len() > 256).count());
}

#[test]
fn nothing_is_stored_in_the_new_layout_before_the_version_is_raised() {
    let mut replica = Replica::new(OLD);
    replica.run(Command::Put(put("k", &"v".repeat(1000)))).unwrap();
    replica.kv.migrate(usize::MAX).unwrap();
    let mut copy = Replica::new(OLD);
    copy.install_from(&replica);
    for replica in [&replica, &copy] {
        assert_eq!((replica.row_sizes(0).len(), replica.row_sizes(VALUES).len()), (1, 0));
    }
    replica.raise(Version::SUPPORTED);
    migrate(&mut replica);
    replica.reopen();
    assert_eq!((replica.kv.is_migration_due(), replica.row_sizes(VALUES)), (false, vec![1000]));
}

#[test]
fn an_import_raises_the_term_once_and_for_every_replica() {
    let import = |revision| Command::Import(ImportRequest { changes: Vec::new(), revision, compacted: 0 });
    let mut replica = Replica::new(OLD);
    replica.run(import(5)).unwrap();
    replica.raise(Version::SUPPORTED);
    assert_eq!(replica.kv.reader().term_offset(), 0);
    replica.run(import(9)).unwrap();
    let mut other = Replica::new(OLD);
    other.install_from(&replica);
    for replica in [&replica, &other, &replica.copy()] {
        assert_eq!(replica.kv.reader().term_offset(), 222_163_200);
    }
}
