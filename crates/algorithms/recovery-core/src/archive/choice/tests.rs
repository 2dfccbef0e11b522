use super::*;
use crate::archive::index::{Event, Handover, Located, Stream};
use crate::archive::testing::writer;
use crate::archive::{Cause, Head, Index, Label, Origin, Parent};

const SECOND: i64 = 1000;

/// A timeline from before cluster version 4. The first letter of its name is its disk, and its times are in seconds.
fn index(name: &str, start: i64, end: i64, keys: u64) -> Index {
    let event =
        Event { id: "2-9".into(), time_ms: 0, keyspace: "k".into(), action: "a".into(), keys: 0, user: None };
    Index {
        disks: vec![name[..1].to_owned()],
        start_ms: Some(start * SECOND),
        end_ms: end * SECOND,
        streams: [(0, Stream { keys, ..Stream::default() })].into(),
        events: vec![Located { event, before_ms: start * SECOND, after_ms: None, entries: Vec::new() }],
        ..Index::default()
    }
}

fn holding(name: &str, index: Index) -> Holding {
    let begun_ms = index.start_ms.unwrap();
    let head = Head { writer: writer(1), index: index.into(), is_rebuilt: false };
    Holding::of_timeline(name, begun_ms, vec![head]).next().unwrap()
}

fn old(name: &str, start: i64, end: i64, keys: u64) -> Holding {
    holding(name, index(name, start, end, keys))
}

/// A timeline that has seen others end at these times. It was restored from the first of them, if `until` says up to when.
fn new(name: &str, start: i64, end: i64, until: Option<i64>, seen: &[(&str, i64)]) -> Holding {
    let parent = until.map(|until| Parent {
        name: seen[0].0.into(),
        writer: Some(writer(1)),
        until_ms: Some(until * SECOND),
    });
    let seen = seen.iter().map(|(name, end)| ((*name).to_owned(), end * SECOND)).collect();
    let origin = Some(Origin { cause: Cause::Restored, parent, wall_ms: 0, seen });
    holding(name, Index { origin, ..index(name, start, end, 10) })
}

fn without_moment(name: &str, cause: Cause) -> Holding {
    let origin = Some(Origin { cause, parent: None, wall_ms: 0, seen: [].into() });
    let index = Index { origin, disks: vec![name[..1].to_owned()], ..Index::default() };
    let head = Head { writer: writer(1), index: index.into(), is_rebuilt: false };
    Holding::of_timeline(name, 0, vec![head]).next().unwrap()
}

fn backup(name: &str, moment: i64, is_complete: bool) -> Holding {
    backup_by(name, moment, is_complete, "")
}

/// Each letter of `runs` is one.
fn backup_by(name: &str, moment: i64, is_complete: bool, runs: &str) -> Holding {
    let (moment_ms, runs) = (Some(moment * SECOND), runs.chars().map(String::from).collect());
    let backup = Backup {
        moment_ms,
        is_complete,
        keys: Some(10),
        is_empty: false,
        disks: vec![name[..1].into()],
        runs,
    };
    Holding::of_backup(name, moment * SECOND, backup)
}

fn at(second: i64) -> When {
    When::At(Label::at(second * SECOND))
}

/// A cluster in use. Its disk is the first letter of its timeline.
fn own(timeline: &str) -> Preference {
    Preference::Target(target(timeline))
}

fn empty(timeline: &str) -> Preference {
    Preference::Target(Target { may_hold_data: false, ..target(timeline) })
}

fn target(timeline: &str) -> Target {
    let own = Own { timeline: timeline.into(), writers: vec![writer(1)], is_here: timeline != "elsewhere" };
    Target { own: Some(own), disks: vec![timeline[..1].into()], may_hold_data: true }
}

fn choose(holdings: &[Holding], when: &When, preference: &Preference) -> String {
    let names = |holdings: Vec<&Holding>| Vec::from_iter(holdings.iter().map(|it| it.address())).join(" ");
    match Holdings::new(holdings.to_vec()).choose(when, preference, Bugs::default()) {
        Ok(choice) => choice.holding.address(),
        Err(ChoiceError::Ambiguous(all)) => format!("ambiguous: {}", names(all)),
        Err(ChoiceError::NotOwn(all)) => format!("not own: {}", names(all)),
        Err(ChoiceError::Shrunk { chosen, .. }) => format!("shrunk: {}", chosen.name),
        Err(ChoiceError::BeforeOldest(oldest)) => format!("before {}", oldest.name),
        Err(other) => format!("{other:?}"),
    }
}

#[test]
fn a_drill_is_never_taken_for_production() {
    let both = [new("prod", 0, 50, None, &[]), new("drill", 21, 60, Some(20), &[("prod", 20)])];
    let event = When::Before("2-9".into());
    for (when, preference, expected) in [
        (When::Newest, Preference::Unique, "ambiguous: prod drill"),
        (at(30), Preference::Unique, "ambiguous: prod drill"),
        (event.clone(), Preference::Unique, "ambiguous: prod drill"),
        (at(10), Preference::Unique, "prod"),
        (When::Newest, Preference::Latest, "drill"),
        (When::Newest, own("prod"), "prod"),
        (at(30), own("prod"), "prod"),
        (at(55), own("prod"), "prod"),
        (event, own("prod"), "prod"),
        (When::Newest, own("drill"), "drill"),
        (at(30), own("drill"), "drill"),
        (at(10), own("drill"), "prod"),
        (When::Newest, own("elsewhere"), "ambiguous: prod drill"),
        (at(55), own("elsewhere"), "not own: drill"),
        (at(55), empty("elsewhere"), "drill"),
        (at(55), own("removed"), "not own: drill"),
    ] {
        assert_eq!(choose(&both, &when, &preference), expected, "{when:?} {preference:?}");
    }
    let holdings = Holdings::new(both.to_vec());
    assert_eq!(["prod", "drill"].map(|name| holdings.rivals_of(name)[0].name.clone()), ["drill", "prod"]);
}

#[test]
fn backups_of_a_copied_disk_are_never_taken_for_those_of_the_original() {
    for (backups, expected) in [
        (&[("a1", 10, "xy"), ("a2", 20, "yz"), ("a3", 30, "zw")][..], "a3"),
        (&[("a1", 10, "x"), ("a2", 20, "x"), ("a-restarted", 30, "y")], "a-restarted"),
        (
            &[("a1", 10, "x"), ("a-copy1", 15, "y"), ("a2", 20, "x"), ("a-copy2", 25, "y")],
            "ambiguous: a2 a-copy2",
        ),
        (&[("a1", 10, "x"), ("a-copy", 15, "y"), ("a2", 20, "x")], "ambiguous: a-copy a2"),
        (&[("a1", 10, ""), ("a2", 15, "y"), ("a3", 20, "")], "a3"),
    ] {
        let holdings =
            Vec::from_iter(backups.iter().map(|(name, at, runs)| backup_by(name, *at, true, runs)));
        assert_eq!(choose(&holdings, &When::Newest, &Preference::Unique), expected);
    }
}

#[test]
fn a_backup_from_the_future_is_not_known_to_be_the_newest() {
    let holdings = Holdings::new(vec![backup("a-right", 5000, true), backup("a-ahead", 9000, true)]);
    let rival = |now| holdings.rival_by_clock(&holdings.all()[1], now * SECOND).map(|it| &*it.name);
    assert_eq!([10, 5010, 8990, 9010].map(rival), [None, Some("a-right"), None, None]);
}

#[test]
fn a_successor_takes_the_place_of_a_cluster_that_did_not_go_on() {
    let both = [new("lost", 0, 50, None, &[]), new("next", 60, 70, Some(20), &[("lost", 50)])];
    for (when, preference, expected) in [
        (When::Newest, Preference::Unique, "next"),
        (at(30), Preference::Unique, "lost"),
        (at(20), own("next"), "lost"),
        (at(30), own("next"), "not own: lost"),
    ] {
        assert_eq!(choose(&both, &when, &preference), expected, "{when:?} {preference:?}");
    }
    assert!(Holdings::new(both.to_vec()).rivals_of("next").is_empty());
}

#[test]
fn the_order_of_timelines_does_not_depend_on_their_clocks() {
    let ahead = new("lost", 0, 9000, None, &[]);
    assert_eq!(
        choose(&[ahead, new("next", 60, 70, None, &[("lost", 9000)])], &When::Newest, &Preference::Unique),
        "next"
    );
    let drill = new("drill", 9000, 9010, Some(20), &[("prod", 20)]);
    let chosen = choose(&[new("prod", 0, 50, None, &[]), drill], &When::Newest, &Preference::Unique);
    assert_eq!(chosen, "ambiguous: prod drill");
}

#[test]
fn a_copy_of_the_disks_is_another_history() {
    let copy = new("p-copy", 30, 60, Some(5), &[("prod", 29)]);
    let chosen = choose(&[old("prod", 0, 50, 10), copy], &When::Newest, &Preference::Unique);
    assert_eq!(chosen, "ambiguous: prod p-copy");

    let handovers =
        [1, 2].map(|it| Handover { writer: writer(it), from_ms: 20 * SECOND, wall_ms: 0 }).to_vec();
    let head = |generation, index: Index| Head {
        writer: writer(generation),
        index: index.into(),
        is_rebuilt: false,
    };
    let taken_over = head(2, Index { handovers, ..index("t", 0, 60, 10) });
    let split = Vec::from_iter(Holding::of_timeline(
        "t",
        0,
        vec![taken_over.clone(), head(1, index("t", 0, 50, 10))],
    ));
    assert!(choose(&split, &When::Newest, &Preference::Unique).starts_with("ambiguous"));
    assert_eq!(choose(&split, &When::Newest, &own("t")), format!("t@{}", writer(1)));

    let single = Vec::from_iter(Holding::of_timeline("t", 0, vec![taken_over]));
    assert_eq!(
        [When::Newest, at(20), at(30)].map(|when| choose(&single, &when, &own("t"))),
        ["not own: t", "t", "not own: t"]
    );
}

#[test]
fn holdings_without_an_origin_are_ordered_by_their_disks_and_times() {
    let backups = vec![backup("a1", 10, true), backup("a2", 20, true), backup("a3", 30, false)];
    for (holdings, when, expected) in [
        (vec![], When::Newest, "Nothing"),
        (vec![old("a", 0, 50, 10), old("b", 60, 70, 10)], When::Newest, "b"),
        (vec![old("a", 0, 50, 10), old("b", 40, 70, 10)], When::Newest, "ambiguous: a b"),
        (vec![old("a1", 0, 50, 10), old("a2", 40, 70, 10)], When::Newest, "a2"),
        (vec![old("a", 0, 50, 10), old("b", 60, 70, 0)], When::Newest, "a"),
        (vec![old("a", 0, 50, 10), old("b", 60, 70, 4)], When::Newest, "shrunk: b"),
        (vec![old("a", 10, 50, 10)], at(5), "a"),
        (vec![old("a", 10, 50, 10)], When::Before("1-1".into()), "NoSuchEvent"),
        (vec![backup("a1", 10, true), new("a2", 20, 50, None, &[])], When::Newest, "a2"),
        (vec![new("a1", 0, 50, None, &[]), backup("a2", 60, true)], When::Newest, "a2"),
        (backups.clone(), When::Newest, "a2"),
        (backups.clone(), at(15), "a1"),
        (backups.clone(), at(5), "before a1"),
        ([backups, vec![backup("b1", 25, true)]].concat(), When::Newest, "ambiguous: b1 a3"),
    ] {
        assert_eq!(choose(&holdings, &when, &Preference::Unique), expected, "{when:?}");
    }
}

#[test]
fn a_new_cluster_with_the_flags_of_a_lost_one_restores_from_its_predecessor() {
    for (keys, when, preference, expected) in [
        (0, When::Newest, empty("b"), "a"),
        (0, at(30), empty("b"), "a"),
        // Its keys have not been counted yet.
        (0, When::Newest, own("b"), "shrunk: b"),
        (1, When::Newest, own("b"), "shrunk: b"),
        (9, When::Newest, own("b"), "b"),
        (9, at(30), own("b"), "not own: a"),
    ] {
        assert_eq!(choose(&[old("a", 0, 50, 10), old("b", 60, 70, keys)], &when, &preference), expected);
    }
}

#[test]
fn a_timeline_with_uncounted_entries_is_not_passed_over() {
    let uncounted = |name: &str, start: i64| {
        let stream = Stream { has_uncounted_entries: true, ..Stream::default() };
        holding(name, Index { streams: [(0, stream)].into(), ..index(name, start, start + 10, 0) })
    };
    let first = old("a", 0, 50, 1);
    for (later, preference, expected) in [
        (vec![uncounted("b", 60)], Preference::Unique, "shrunk: b"),
        (vec![uncounted("b", 60), uncounted("c", 80)], empty("c"), "shrunk: b"),
        (vec![uncounted("b", 60), uncounted("c", 80)], Preference::Unique, "shrunk: c"),
        (vec![uncounted("b", 60)], empty("b"), "a"),
        (vec![old("b", 60, 70, 0)], Preference::Unique, "a"),
    ] {
        let all = [vec![first.clone()], later].concat();
        assert_eq!(choose(&all, &When::Newest, &preference), expected);
    }
}

#[test]
fn a_timeline_without_a_moment_gives_way_to_another_only_if_its_cluster_is_empty() {
    let both = [new("staging", 0, 50, None, &[]), without_moment("prod", Cause::New)];
    for when in [When::Newest, at(30)] {
        assert_eq!(choose(&both, &when, &own("prod")), "prod", "{when:?}");
        assert_eq!(choose(&both, &when, &empty("prod")), "staging", "{when:?}");
    }
}

#[test]
fn a_cluster_in_use_without_a_timeline_gets_only_the_backups_of_its_own_disks() {
    let backups =
        [backup("a1", 10, true), backup("b1", 15, true), backup("a2", 20, true), backup("b2", 25, true)];
    let cluster = |disk: &str, may_hold_data| {
        Preference::Target(Target { own: None, disks: vec![disk.into()], may_hold_data })
    };
    for (backups, when, preference, expected) in [
        (&backups[..], When::Newest, cluster("a", true), "a2"),
        (&backups[..], at(17), cluster("a", true), "a1"),
        (&backups[..], at(12), cluster("b", true), "before b1"),
        (&backups[..1], When::Newest, cluster("b", true), "not own: a1"),
        (&backups[..1], When::Newest, cluster("b", false), "a1"),
    ] {
        assert_eq!(choose(backups, &when, &preference), expected, "{when:?} {preference:?}");
    }
}

#[test]
fn a_declared_drill_does_not_supersede_a_production_that_has_stored_nothing_since() {
    for mut both in [
        [new("prod", 0, 20, None, &[]), new("drill", 21, 60, Some(20), &[("prod", 20)])],
        [backup("prod", 20, true), backup("drill", 60, true)],
    ] {
        assert_eq!(choose(&both, &When::Newest, &Preference::Unique), "drill");
        both[1].is_drill = true;
        assert_eq!(choose(&both, &When::Newest, &Preference::Unique), "ambiguous: prod drill");
    }
}

#[test]
fn a_drill_supersedes_only_its_own_backups_until_it_is_promoted() {
    let drill = |name, moment| {
        let mut holding = backup(name, moment, true);
        holding.is_drill = true;
        holding
    };
    for (holdings, expected) in [
        (vec![drill("b1", 20), drill("b2", 30)], "b2"),
        (vec![drill("b1", 20), drill("c1", 30)], "ambiguous: b1 c1"),
        (vec![backup("a1", 10, true), drill("b1", 20), drill("b2", 30)], "ambiguous: a1 b2"),
        (vec![backup("a1", 10, true), drill("b1", 20), backup("b2", 30, true)], "b2"),
    ] {
        assert_eq!(choose(&holdings, &When::Newest, &Preference::Unique), expected);
    }
}

#[test]
fn a_drill_does_not_take_the_place_of_a_cluster_that_has_lost_its_timeline() {
    let anew = without_moment("prod-anew", Cause::Lost);
    let drill = new("drill", 21, 60, Some(20), &[("prod", 20)]);
    let successor = new("next", 21, 60, Some(20), &[("prod", 20), ("prod-anew", 0)]);
    for (other, preference, expected) in [
        (&drill, Preference::Unique, "ambiguous: prod-anew drill"),
        (&drill, Preference::Latest, "drill"),
        (&successor, Preference::Unique, "next"),
    ] {
        assert_eq!(choose(&[anew.clone(), other.clone()], &When::Newest, &preference), expected);
    }
}

#[test]
fn a_fork_without_a_moment_shows_that_its_cluster_went_on() {
    for (cause, other, when, expected) in [
        (Cause::Foreign, "p-copy", When::Newest, "ambiguous: prod p-copy"),
        (Cause::Lost, "p-copy", When::Newest, "ambiguous: prod p-copy"),
        (Cause::Diverged, "drill", When::Newest, "ambiguous: prod drill"),
        (Cause::Foreign, "p-copy", at(30), "p-copy"),
        (Cause::Restored, "lost", When::Newest, "lost"),
    ] {
        let mut fork = without_moment("prod", cause);
        fork.begun_ms = 70 * SECOND;
        let both = [fork, new(other, 21, 60, None, &[])];
        assert_eq!(choose(&both, &when, &Preference::Unique), expected, "{cause:?} {when:?}");
    }
}

#[test]
fn an_interrupted_fork_is_no_rival_of_its_repeat() {
    let both = [without_moment("p-interrupted", Cause::Lost), new("prod", 21, 60, None, &[])];
    assert_eq!(choose(&both, &When::Newest, &Preference::Unique), "prod");
}
