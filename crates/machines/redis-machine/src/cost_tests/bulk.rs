//! Commands on many elements: they read each row a few times, and give what commands on single elements give.

use std::collections::BTreeMap;

use state_machine::{Header, Snapshot, StateMachine};
use types::Rng;

use super::{apply, batch, cost, run};
use crate::snapshot::Loader;
use crate::spec::Handler;
use crate::view::{Caller, View};
use crate::{ClientId, Machine, Output, Request, table};

fn reply(machine: &mut Machine, line: &str) -> String {
    String::from_utf8_lossy(&apply(machine, Request::Batch(batch(line))).replies).into_owned()
}

fn words(numbers: impl Iterator<Item = u64>, word: impl FnMut(u64) -> String) -> String {
    Vec::from_iter(numbers.map(word)).join(" ")
}

/// An integer, a short name, or one that the index of a sorted set may leave out.
fn member(number: u64) -> String {
    format!("{}{number}", "m".repeat([0, 3, 40][number as usize % 3]))
}

#[test]
fn bulk_commands_and_checkpoints_read_each_row_a_few_times() {
    const LEN: u64 = 600;
    let mut machine = Machine::default();
    let members = |first: u64| words(first..first + LEN, member);
    let pairs = |first: u64| words(first..first + LEN, |it| format!("{} {}", it * 7_919 % 1_009, member(it)));
    let fill = [
        format!("sadd s {}", members(0)),
        format!("sadd s2 {}", members(LEN / 2)),
        format!("zadd z {}", pairs(0)),
        format!("zadd z2 {}", pairs(LEN / 2)),
        format!("hset h {}", pairs(0)),
        format!("rpush l {}", members(0)),
        format!("lpush l2 {}", members(0)),
        format!("smismember s {}", members(9)),
        format!("zmscore z {}", members(9)),
        format!("hmget h {}", words(0..LEN, |it| it.to_string())),
    ];
    let restores = ["s", "z", "h", "l"]
        .map(|key| format!("eval redis.call('restore','t',0,redis.call('dump','{key}'),'replace') 0"));
    let others = "sinter s s2; sintercard 2 s s2; sunionstore t s s2; sdiffstore t s s2; zunionstore t 2 z z2; zinterstore t 2 z z2; \
        zdiffstore t 2 z z2; zintercard 2 z s2; zrangestore t z 0 -1; sort l alpha store t; zremrangebyrank z2 0 99";
    for line in fill.iter().chain(&restores).map(String::as_str).chain(others.split("; ")) {
        let [rows, _] = cost(|| run(&mut machine, line));
        assert!(rows < 20 * LEN, "{line:.40} read {rows} rows");
    }
    let (snapshot, mut loader) = (machine.snapshot(&Header::default()).unwrap(), Loader::default());
    let [rows, _] =
        cost(|| snapshot.records(None).unwrap().for_each(|it| loader.load(&it.unwrap()).unwrap()));
    assert!(rows < 40 * LEN, "a checkpoint of eight collections read {rows} rows");
}

#[test]
fn one_command_for_many_elements_is_like_one_for_each() {
    let (mut rng, mut bulk, mut single) = (Rng::new(1), Machine::default(), Machine::default());
    for count in [3, 9, 100, 40, 1_500, 3, 9, 200] {
        for command in
            ["sadd s", "rpush l", "lpush l", "hset h", "zadd z", "zadd z gt ch", "zadd z nx", "zadd z xx"]
        {
            let elements = Vec::from_iter((0..count).map(|_| {
                let (name, number) = (member(rng.below(2 * count + 50)), rng.below(3_000));
                match &command[..1] {
                    "h" => format!("{name} {}", "v".repeat([1, 9, 9, 30, 700][number as usize % 5])),
                    "z" => format!(
                        "{} {name}",
                        [number as f64 / 7.0, 0.0, -0.0, number as f64][number as usize % 4]
                    ),
                    _ => name,
                }
            }));
            let number = |text: String| text[1..].trim_end().parse::<u64>().unwrap();
            let counts = elements.iter().map(|it| number(reply(&mut single, &format!("{command} {it}"))));
            let expected = if command.contains("push") { counts.fold(0, u64::max) } else { counts.sum() };
            assert_eq!(number(reply(&mut bulk, &format!("{command} {}", elements.join(" ")))), expected);
        }
        let names = Vec::from_iter((0..count).map(|_| member(rng.below(3 * count))));
        for (many, one) in [("smismember s", "sismember s"), ("zmscore z", "zscore z"), ("hmget h", "hget h")]
        {
            let each =
                String::from_iter(names.iter().map(|name| reply(&mut single, &format!("{one} {name}"))));
            assert_eq!(
                reply(&mut bulk, &format!("{many} {}", names.join(" "))),
                format!("*{count}\r\n{each}")
            );
        }
        // The longest removal leaves a stale index for the next round.
        let last = format!(
            "zscan z 7 count 9999; memory usage s; memory usage l; memory usage h; memory usage z; zremrangebyrank z 0 {}",
            count / 5
        );
        assert_eq!(reply(&mut bulk, &last), reply(&mut single, &last));
        let [bulk, single] = [&bulk, &single].map(|machine| {
            let snapshot = machine.snapshot(&Header::default()).unwrap();
            Vec::from_iter(snapshot.records(None).unwrap().map(|record| record.unwrap().value))
        });
        assert!(bulk == single, "the checkpoints differ after {count} elements");
    }
}

#[test]
fn combinations_have_the_members_of_a_model_and_cost_a_script_a_lookup_for_each_step() {
    let mut rng = Rng::new(2);
    for lens in [[5, 9, 7], [1_600, 1_000, 900], [1_000, 40, 60], [40, 1_000, 300]] {
        let mut machine = Machine::default();
        let sets: [BTreeMap<String, u64>; 3] = lens
            .map(|len| (0..len).map(|_| (member(rng.below(lens[0].max(lens[1]))), rng.below(500))).collect());
        for (key, set) in ["a", "b", "c"].iter().zip(&sets) {
            let pairs = String::from_iter(set.iter().map(|(name, score)| format!(" {score} {name}")));
            let names = String::from_iter(set.keys().map(|name| format!(" {name}")));
            run(&mut machine, &format!("zadd z{key}{pairs}; sadd s{key}{names}"));
        }
        let [a, b, c] = &sets;
        let mut by_len = [a, b, c];
        by_len.sort_by_key(|set| set.len());
        let [small, middle, large] = by_len.map(|set| set.len());
        let in_two = by_len[0].keys().filter(|name| by_len[1].contains_key(*name)).count();
        let total = small + middle + large;
        type Rule = fn([Option<u64>; 3]) -> Option<u64>;
        let operations: [(&str, Rule, [usize; 2]); 3] = [
            ("union", |it| Some(it.into_iter().flatten().sum()), [total, small + middle]),
            ("inter", |it| it.into_iter().sum(), [2 * small + in_two, 3 * small]),
            (
                "diff",
                |[a, b, c]| a.filter(|_| b.or(c).is_none()),
                [a.len(), (2 * a.len()).min(total - a.len())],
            ),
        ];
        for (name, rule, lookups) in operations {
            run(&mut machine, "del z s");
            for member in BTreeMap::from_iter(sets.iter().flatten()).into_keys() {
                if let Some(score) = rule([a, b, c].map(|set| set.get(member).copied())) {
                    run(&mut machine, &format!("zadd z {score} {member}; sadd s {member}"));
                }
            }
            let commands = [format!("z{name} 3 za zb zc withscores"), format!("s{name} sa sb sc")];
            for ((command, model), lookups) in
                commands.iter().zip(["zrange z 0 -1 withscores", "smembers s"]).zip(lookups)
            {
                assert_eq!(reply(&mut machine, command), reply(&mut machine, model), "{command} of {lens:?}");
                assert_eq!(lookups_of(&machine, command), lookups, "{command} of {lens:?}");
            }
        }
        assert_eq!(lookups_of(&machine, "zintercard 2 za za limit 2"), 4);
        assert_eq!(lookups_of(&machine, "sintercard 2 sa sa limit 2"), 4);
    }
}

#[test]
fn the_count_of_a_hyperloglog_follows_every_change_of_its_bytes() {
    let mut machine = Machine::default();
    let elements = |first: u64, count: u64| words(first..first + count, |it| it.to_string());
    let changes = [
        format!("pfadd p {}", elements(0, 300)),
        "pfadd p a b".to_owned(),
        format!("pfadd q {}; pfmerge p q", elements(300, 4_000)),
        format!("pfadd p {}", elements(9_000, 500)),
        format!("setrange p 100 {}", "!".repeat(900)),
    ];
    let mut earlier = String::new();
    for change in changes {
        run(&mut machine, &change);
        // Several keys are counted anew.
        let count = reply(&mut machine, "pfcount p p");
        assert_eq!(reply(&mut machine, "pfcount p; pfcount p"), count.repeat(2));
        assert_ne!(std::mem::replace(&mut earlier, count), earlier);
    }
}

/// What a read reports to the script that calls it.
fn lookups_of(machine: &Machine, line: &str) -> usize {
    let (args, reader) = (Vec::from_iter(line.split(' ').map(str::as_bytes)), machine.reader());
    let (state, caller) = (reader.lock(), Caller::new(ClientId::default(), 0, None, Rng::new(0)));
    let Handler::Read(read) = table().identify(&args).unwrap().handler else { panic!("{line} is no read") };
    read(View { state: &state.0, caller: &caller, now_ms: 0 }, &args, &mut Output::default()).unwrap();
    (caller.work.get() / crate::long_script::LOOKUP_FUEL) as usize
}
