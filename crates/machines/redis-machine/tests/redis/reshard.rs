//! What moves with a slot, and what a shard refuses meanwhile.

use redis_machine::reshard::{Layout, MoveLimits, Mover, Report, Side, SlotRange, SlotSet, Step};
use redis_machine::{Batch, EventKind, Outcome, Refusal, Request, ShardPosition, slot_of};
use types::Wire;

use crate::replica::{Replica, batch, client, lines, text};

/// The tag `{b}` is in a slot that stays, and `{a}` in one that moves.
const POSITION: Option<ShardPosition> = Some(ShardPosition { index: 0, count: 2, epoch: 1 });

pub fn take_step(shard: &mut Replica, step: Step) -> Report {
    Report::from_bytes(shard.apply(&Request::Reshard(step)).replies.into()).expect("a report")
}

#[test]
fn every_type_arrives_whole_with_its_expiry_and_consumer_groups() {
    let mut source = Replica::new();
    source.run("set {a}s v px 90000; setrange {a}big 200000 x; rpush {a}l 1 2 3; hset {a}h z 1 y 2; sadd {a}t m n; zadd {a}z 1.5 m");
    source.run("xadd {a}x 1-1 f v; xadd {a}x 2-1 f v; xgroup create {a}x g 0; xreadgroup group g c count 1 streams {a}x >");
    let probe = "pexpiretime {a}s; strlen {a}big; getrange {a}big -1 -1; lrange {a}l 0 -1; hgetall {a}h; smembers {a}t; \
                 zrange {a}z 0 -1 withscores; xinfo stream {a}x full; dbsize";
    let (before, size) = (source.run(probe), source.used_memory());
    let (mut source, mut target) = prepared(source);
    move_half(&mut source, &mut target);
    assert_eq!(text(&run(&mut target, probe).replies), before);
    assert_eq!(target.used_memory(), size);
    assert_eq!(text(&run(&mut source, "dbsize").replies), ":0");
}

#[test]
fn a_key_that_expired_in_the_source_does_not_come_back_under_a_slower_clock() {
    let mut source = Replica::new();
    source.run("set {a} v px 100");
    let (mut source, mut target) = prepared(source);
    source.now_ms += 200;
    move_half(&mut source, &mut target);
    assert_eq!(text(&run(&mut target, "get {a}").replies), "$-1");
}

#[test]
fn a_frozen_slot_can_only_be_read() {
    let (mut source, _) = prepared(Replica::new());
    freeze_a(&mut source);
    let outcome = run(&mut source, "set {b} 1; get {a}; set {a} 1; set {b} 2");
    assert_eq!((text(&outcome.replies).as_str(), outcome.refusal), ("+OK $-1", Some(Refusal::Frozen)));
    assert_eq!(run(&mut source, "multi; set {b} 3; set {a} 1; exec").refusal, Some(Refusal::Frozen));
    assert_eq!(text(&run(&mut source, "get {b}").replies), "$1 1");
    assert!(text(&run(&mut source, "flushall").replies).starts_with("-TRYAGAIN"));

    let undeclared = batch(client(1, 1), &[vec!["eval", "redis.call('set', '{a}', 1)", "1", "{b}"]]);
    assert!(source.run_batch(Batch { shard: POSITION, ..undeclared }).contains("non local key"));
}

#[test]
fn freezing_ends_the_watches_and_waits_of_its_slots() {
    let mut source = Replica::new();
    source.run_as(client(1, 2), "watch {a}");
    source.run_as(client(1, 3), "xadd {a}x 5-5 f v; xread block 0 streams {a}x $");
    source.run_as(client(1, 4), "blpop {b} 0");
    let (mut source, _) = prepared(source);
    freeze_a(&mut source);
    let [EventKind::Moved(moved, command)] = &source.events[..] else { panic!("{:?}", source.events) };
    let mut args = Vec::new();
    command.cursor().read(&mut args);
    assert_eq!((*moved, args.last().copied()), (client(1, 3), Some(&b"5-5"[..])));

    let transaction = Batch { watches: 1, shard: POSITION, ..lines(client(1, 2), "multi; set {b} 1; exec") };
    assert_eq!(source.run_batch(transaction), "*-1");
}

#[test]
fn a_watch_that_was_left_behind_does_not_abort_a_transaction_without_watches() {
    let mut shard = Replica::new();
    shard.run_as(client(1, 2), "watch {b}");
    shard.run("set {b} 1");
    assert_eq!(shard.run_as(client(1, 2), "multi; set {b} 2; exec"), "*1 +OK");
}

/// With one shard, front-ends let a command name keys of several slots.
#[test]
fn every_key_of_a_command_or_wait_is_checked() {
    let (mut source, _) = prepared(Replica::new());
    assert_eq!(run(&mut source, "blmove {b} {a} left left 0").blocked_ms, Some(0));
    freeze_a(&mut source);
    assert!(matches!(source.events[..], [EventKind::Moved(..)]));
    assert_eq!(run(&mut source, "mset {b} 1 {a} 1").refusal, Some(Refusal::Frozen));
}

#[test]
fn an_added_shard_is_seeded_once_and_outdated_front_ends_cannot_skip_it() {
    let mut source = Replica::new();
    let library = "#!lua name=l\nredis.register_function('f', function() return 7 end)";
    source.run_batch(batch(
        client(1, 1),
        &[vec!["function", "load", library], vec!["script", "load", "return 8"]],
    ));
    source.run("config set maxmemory-policy allkeys-lru");
    let late_seeds = source.reader().lock().seed_steps();
    let (mut source, mut target) = prepared(source);
    assert!(text(&run(&mut target, "config get maxmemory-policy").replies).ends_with("allkeys-lru"));
    assert_eq!(text(&run(&mut target, "fcall f 0").replies), ":7");
    assert_eq!(target.reader().lock().statistics().scripts, 1);

    run(&mut target, "function flush");
    late_seeds.into_iter().for_each(|step| drop(take_step(&mut target, step)));
    assert_eq!(target.reader().lock().statistics().libraries, 0);

    let outdated = Some(ShardPosition { index: 0, count: 2, epoch: 0 });
    for (shard, command) in [(outdated, "config set maxmemory 1"), (None, "get {b}")] {
        let request = Request::Batch(Batch { shard, ..lines(client(1, 1), command) });
        assert_eq!(source.apply(&request).refusal, Some(Refusal::Outdated));
    }
}

#[test]
fn a_shard_with_keys_in_other_databases_is_not_assigned() {
    let (mut shard, assign) = (Replica::new(), Step::Assign { epoch: 1, slots: SlotRange::ALL.into() });
    shard.run("select 3; set k v");
    assert!(!take_step(&mut shard, assign.clone()).is_accepted);
    assert_eq!(shard.run("select 3; del k"), "+OK :1");
    assert!(take_step(&mut shard, assign).is_accepted);
}

fn run(shard: &mut Replica, commands: &str) -> Outcome {
    shard.apply(&Request::Batch(Batch { shard: POSITION, ..lines(client(1, 1), commands) }))
}

/// The sole shard of a keyspace, and a second one without slots.
fn prepared(mut source: Replica) -> (Replica, Replica) {
    let mut target = Replica::new();
    take_step(&mut source, Step::Assign { epoch: 1, slots: SlotRange::ALL.into() });
    for step in source.reader().lock().seed_steps() {
        assert!(take_step(&mut target, step).is_accepted);
    }
    take_step(&mut target, Step::Assign { epoch: 1, slots: SlotSet::default() });
    (source, target)
}

fn freeze_a(source: &mut Replica) {
    let slots = SlotRange::from(slot_of(b"a")..slot_of(b"a") + 1);
    assert!(take_step(source, Step::Freeze { epoch: 1, slots }).is_accepted);
}

/// The target restarts from a checkpoint after each of its steps.
fn move_half(source: &mut Replica, target: &mut Replica) {
    let mut layout = Layout::initial(1);
    layout.begin(2);
    let mut mover = Mover::new(1, layout.pending()[0], MoveLimits { slots: 8192, bytes: 40 });
    loop {
        let keys = source.reader().lock().source_keys();
        let Some((side, step)) = mover.next_step(keys) else { return };
        assert!(mover.on_report(take_step(if side == Side::Source { source } else { target }, step)));
        *target = target.restored();
    }
}
