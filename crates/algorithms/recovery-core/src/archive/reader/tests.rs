use super::*;
use crate::archive::testing::{Recording, Stored, layout, writer};

/// Second N has slot N in segment N - 1. There are bases at slots 0, 10 and 20.
fn thirty_seconds() -> Recording {
    let mut recording = Recording::new();
    for second in 1..=30 {
        recording.write_at(second * 1000);
        if [10, 20].contains(&second) {
            recording.store_base();
        }
    }
    recording
}

fn reader(recording: &Recording) -> Reader {
    Reader::new(recording.index().into(), i64::MAX, Bugs::default())
}

fn piece_of(second: u64) -> Piece {
    Piece::segment(second - 1, writer(1))
}

/// The slots of the base and of the moment, or the nearest seconds.
fn restore(recording: &Recording, mut files: Stored, wall_ms: i64) -> String {
    let mut reader = reader(recording);
    if let Ok(moment) = reader.moment(&mut files, &When::At(Label::at(wall_ms)), None).unwrap() {
        let replay = |files: &mut Stored, route: &Route| Ok(files.check(route)?.map(|()| route.base.slot));
        let place = moment.positions[&0].place;
        if let Some(base) = reader.rebuild(&mut files, place, moment.last_segment, replay).unwrap() {
            return format!("{base}..{}", place.slot);
        }
    }
    let Nearest { before, after } = reader.nearest(&mut files, wall_ms, None).unwrap();
    format!("nearest {:?}", [before, after].map(|label| label.map_or(0, |label| label.wall_ms / 1000)))
}

#[test]
fn a_lost_segment_costs_only_the_moments_up_to_the_next_base() {
    let recording = thirty_seconds();
    for (lost, wall_ms, expected) in [
        (16, 5_500, "0..5"),
        (16, 15_000, "10..15"),
        (16, 15_500, "nearest [15, 20]"),
        (16, 19_000, "nearest [15, 20]"),
        (16, 20_000, "20..20"),
        (16, 30_000, "20..30"),
        (1, 5_000, "nearest [0, 10]"),
        (30, 30_000, "nearest [29, 0]"),
    ] {
        let mut files = recording.files.clone();
        files.headers.remove(&piece_of(lost));
        assert_eq!(
            restore(&recording, files, wall_ms),
            expected,
            "second {lost} is lost, {wall_ms} is wanted"
        );
    }
}

#[test]
fn a_damaged_base_is_replaced_by_an_earlier_one_and_its_entries() {
    let recording = thirty_seconds();
    let base = |slot| FileName::Base(format!("base {slot}"));
    for (rotten, expected) in [
        (vec![base(20)], "10..25"),
        (vec![base(20), base(10)], "0..25"),
        (vec![base(20), piece_of(12).file()], "nearest [11, 0]"),
        (vec![piece_of(23).file()], "nearest [22, 0]"),
    ] {
        let files = Stored { rotten: rotten.into_iter().collect(), ..recording.files.clone() };
        assert_eq!(restore(&recording, files, 25_000), expected);
    }
}

#[test]
fn a_time_is_refused_if_it_has_no_cut_or_two() {
    let mut recording = Recording::new();
    [10_000, 11_000, 12_000, 13_000, 14_000, 11_000, 12_000]
        .into_iter()
        .for_each(|it| _ = recording.write_at(it));
    for (wall_ms, occurrence, expected) in [
        (9_000, None, Err(Refusal::OutsideWindow)),
        (11_500, None, Err(Refusal::Repeated(2))),
        (11_500, Some(1), Ok(2)),
        (11_500, Some(2), Ok(6)),
        (11_500, Some(3), Err(Refusal::OutsideWindow)),
        (13_500, None, Ok(4)),
    ] {
        let when = When::At(Label { wall_ms, occurrence });
        let found = reader(&recording).moment(&mut recording.files, &when, None).unwrap();
        assert_eq!(found.map(|moment| moment.positions[&0].place.slot), expected, "{when:?}");
    }
}

#[test]
fn a_deleted_keyspace_is_not_taken_for_its_empty_namesake() {
    let mut recording = Recording::new();
    let mut newest = |wall_ms, keyspaces: &[(u64, &str)], keys| {
        recording.layout = layout(keyspaces);
        recording.write_at(wall_ms);
        recording.recorder.set_keys(keyspaces[keyspaces.len() - 1].0, keys, None);
        let found = reader(&recording).moment(&mut recording.files, &When::Newest, Some("orders")).unwrap();
        found.map(|moment| moment.wall_ms).map_err(|refusal| matches!(refusal, Refusal::Namesake(_)))
    };
    assert_eq!(newest(1000, &[(0, "default"), (1, "orders")], 5), Ok(1000));
    assert_eq!(newest(2000, &[(0, "default")], 0), Ok(1000));
    assert_eq!(newest(3000, &[(0, "default"), (2, "orders")], 0), Err(true));
    assert_eq!(newest(4000, &[(0, "default"), (2, "orders")], 1), Ok(4000));
}
