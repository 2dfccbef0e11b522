//! Moving the data within memory.

use std::collections::BTreeSet;

use redis_machine::{Allocation, Mover, Relocation, RelocationCursor};

use crate::replica::Replica;

/// Records what it sees, and moves all or nothing.
#[derive(Default)]
struct Recorder {
    moves: bool,
    seen: Vec<Allocation>,
    destinations: Vec<Allocation>,
}

impl Mover for Recorder {
    fn visit(&mut self, allocation: Allocation) -> bool {
        self.seen.push(allocation);
        self.moves
    }

    fn moved_to(&mut self, allocation: Allocation) {
        self.destinations.push(allocation);
    }
}

/// Walks over all data, and calls `between` with the number of each step that leaves work.
fn walk(replica: &mut Replica, moves: bool, mut between: impl FnMut(&mut Replica, usize)) -> Recorder {
    let (mut cursor, mut recorder) = (RelocationCursor::default(), Recorder { moves, ..Recorder::default() });
    for step in 0.. {
        match replica.reader().relocate(&mut cursor, &mut recorder) {
            Relocation::Unfinished => between(replica, step),
            Relocation::Finished => break,
            Relocation::Shared => panic!("nothing shares the data"),
        }
    }
    recorder
}

fn addresses(allocations: &[Allocation]) -> BTreeSet<usize> {
    allocations.iter().map(|allocation| allocation.address).collect()
}

/// Runs `template` with each number below `count` for `#`, and a string of `len` bytes for `$`.
fn fill(replica: &mut Replica, template: &str, count: usize, len: usize) {
    let template = template.replace('$', &"x".repeat(len));
    let commands = Vec::from_iter((0..count).map(|number| template.replace('#', &number.to_string())));
    assert!(!replica.run(&commands.join("; ")).contains("ERR"), "{template}");
}

/// Each kind of value: a command for [`fill`], and the length of its strings.
const SHAPES: [(&str, usize); 12] = [
    ("set k# $", 30),
    ("set k# $", 1_030),
    ("select 3; set k# $ ex 1000", 100),
    ("set $# v", 300),
    ("hset h# a $ b $", 100),
    ("hset hash f# $", 300),
    ("hset hash f# $; hexpire hash 1# fields 1 f#", 10),
    ("sadd set $#", 30),
    ("rpush list $", 700),
    ("zadd equal 0 $#", 100),
    ("zadd ranked # m#", 0),
    ("xadd stream 1# f $", 200),
];

#[test]
fn every_kind_of_value_moves_once_and_stays_as_it_was() {
    let mut replica = Replica::new();
    for (template, len) in SHAPES {
        fill(&mut replica, template, 1_000, len);
    }
    replica.run(&format!("append grown {0}; append grown {0}", "x".repeat(100)));
    let (digest, mut steps) = (replica.digest(), 0);
    let moved = walk(&mut replica, true, |_, _| steps += 1);
    let after = walk(&mut replica, false, |_, _| ());
    assert!(steps > 10, "{steps} steps");
    assert_eq!(moved.destinations.len(), moved.seen.len());
    assert!(addresses(&after.seen).is_subset(&addresses(&moved.destinations)));
    assert!(moved.seen.len() < addresses(&after.seen).len() + 10 * steps, "a step repeats only its path");
    assert_eq!(replica.digest(), digest);
}

#[test]
fn the_estimate_of_memory_is_near_what_is_allocated() {
    for (template, len) in SHAPES {
        let mut replica = Replica::new();
        let empty = replica.used_memory();
        fill(&mut replica, template, 1_000, len);
        let mut seen = walk(&mut replica, false, |_, _| ()).seen;
        seen.sort_by_key(|allocation| allocation.address);
        seen.dedup();
        let allocated: usize = seen.iter().map(|allocation| allocation.bytes).sum();
        let percent = (replica.used_memory() - empty) as usize * 100 / allocated;
        assert!((88..=120).contains(&percent), "{template}, {len} bytes: the estimate is {percent} %");
    }
}

#[test]
fn a_walk_reaches_every_lasting_key_and_ends_while_others_come_and_go() {
    const LASTING_BYTES: usize = 3_072;
    let mut replica = Replica::new();
    fill(&mut replica, "set lasting# $", 500, LASTING_BYTES - 50);
    fill(&mut replica, "rpush list $", 500, 2 * LASTING_BYTES - 50);
    let moved = walk(&mut replica, true, |replica, step| {
        assert!(step < 100);
        fill(replica, if step % 2 == 0 { "set passing# v" } else { "del passing#" }, 300, 0);
    });
    let count = |bytes| moved.destinations.iter().filter(|allocation| allocation.bytes == bytes).count();
    assert_eq!([LASTING_BYTES, 2 * LASTING_BYTES].map(count), [500, 500]);
}

#[test]
fn nothing_moves_that_is_shared() {
    let mut replica = Replica::new();
    replica.run(&format!("set original {}; copy original copy", "x".repeat(5_000)));
    assert!(
        walk(&mut replica, true, |_, _| ()).destinations.iter().all(|allocation| allocation.bytes < 5_000)
    );

    let _long_read = replica.reader().detached();
    let step = replica.reader().relocate(&mut RelocationCursor::default(), &mut Recorder::default());
    assert_eq!(step, Relocation::Shared);
}
