//! The writer's outputs for scripted inputs. The interval is 4 s, so it flushes every 2 s and repeats an upload after 1 s.

use std::time::Duration;

use types::{Time, WallTime};

use super::*;
use crate::archive::index::StoredFile;
use crate::archive::testing::{Recording, layout, writer};
use crate::archive::{Cut, Head, Inspection, Listing};

struct Script {
    writer: Writer,
    ms: u64,
    reads: Vec<Wanted>,
}

impl Script {
    fn on(index: Index, settings: Settings) -> Script {
        let mut writer = Writer::new(Now::default(), writer(2), index, 0, settings, None);
        assert!(matches!(writer.poll_output(), Some(Output::WantCut)));
        Script { writer, ms: 0, reads: Vec::new() }
    }

    /// A new timeline whose first cut, at slot 0, is stored with the uploads 0 and 1.
    fn started() -> Script {
        let mut script = Script::on(Index::default(), Settings::example());
        assert_eq!(script.cut(0, 0), ["upload 0: segment 0 with 1 cuts"]);
        assert_eq!(script.uploaded(0), ["stored 0", "upload 1: index", "Audit"]);
        script.uploaded(1);
        script
    }

    fn now(&self) -> Now {
        Now { mono: Time(self.ms * 1_000_000), wall: WallTime(100_000 + self.ms.cast_signed()) }
    }

    fn at(&mut self, ms: u64) -> Vec<String> {
        self.ms = ms;
        let mut described = Vec::new();
        self.writer.advance(self.now());
        while let Some(output) = self.writer.poll_output() {
            match output {
                Output::Encode(id, _) => self.writer.handle_encoded(id, 1),
                Output::Attempt(id) => self.writer.handle_sent(self.now().mono, id, 1),
                _ => {}
            }
            described.extend(self.describe(output));
            self.writer.advance(self.now());
        }
        described
    }

    fn describe(&mut self, output: Output) -> Option<String> {
        Some(match output {
            Output::Read(wanted) => {
                self.reads.push(wanted);
                format!("read {}..{}", wanted.after, wanted.last)
            }
            Output::Encode(id, Contents::Segment(piece, segment, _)) => {
                format!("upload {}: segment {} with {} cuts", id.0, piece.first, segment.cuts.len())
            }
            Output::Encode(id, Contents::Index(..)) => format!("upload {}: index", id.0),
            Output::Attempt(AttemptId { number: 0, .. }) | Output::Finish(_) => return None,
            Output::Attempt(id) => format!("repeat {}", id.upload.0),
            Output::Stored(index) => format!("stored {}", index.end_ms - 100_000),
            Output::Job(Job::Count(_) | Job::Digest(_)) => return None,
            Output::Job(Job::Delete(files)) => format!("delete {}", files.len()),
            Output::Job(job) => format!("{:?}", job.kind()),
            other => format!("{other:?}"),
        })
    }

    fn cut(&mut self, ms: u64, slot: u64) -> Vec<String> {
        self.ms = ms;
        let Now { mono, wall } = self.now();
        let layout = layout(&[(0, "default")]).into();
        let slots = [(0, slot)].into();
        self.writer.handle_cut(Cut {
            follows: None,
            id: wall.0,
            wall_ms: wall.0,
            began: Some(mono),
            layout,
            slots,
            deleters: [].into(),
        });
        self.at(ms)
    }

    fn answer(&mut self, read: Read) -> Vec<String> {
        self.writer.handle_read(self.now().mono, self.reads.remove(0), read);
        self.at(self.ms)
    }

    fn entries(&mut self, count: usize, bytes: usize) -> Vec<String> {
        let records = vec![Bytes::from(vec![0; bytes]); count];
        self.answer(Read::Entries { records, fingerprint: self.ms, changes: Vec::new() })
    }

    fn uploaded(&mut self, id: u64) -> Vec<String> {
        self.writer.handle_uploaded(self.now().mono, first_attempt(id));
        self.at(self.ms)
    }

    fn done(&mut self, kind: JobKind, done: Done) -> Vec<String> {
        self.writer.handle_job(self.now(), kind, Some(done));
        self.at(self.ms)
    }

    fn audited(&mut self, files: &[FileName], heads: &[u32], is_home: bool) -> Vec<String> {
        let head =
            |generation: &u32| Head { writer: writer(*generation), index: Arc::default(), is_rebuilt: false };
        let listing: Listing = files.iter().map(|file| (file.clone(), 1)).collect();
        let found = Inspection { destination: None, listing, heads: heads.iter().map(head).collect() };
        self.done(JobKind::Audit, Done::Audit(found, is_home))
    }
}

fn segment(number: u64, generation: u32) -> FileName {
    Piece::segment(number, writer(generation)).file()
}

fn first_attempt(id: u64) -> AttemptId {
    AttemptId { upload: UploadId(id), number: 0 }
}

const NOTHING: [&str; 0] = [];

#[test]
fn all_cuts_that_wait_share_one_read_and_one_segment() {
    let mut script = Script::started();
    assert_eq!(script.cut(500, 3), ["read 0..3"]);
    assert_eq!([script.cut(1000, 5), script.cut(1500, 9)].concat(), NOTHING);
    assert_eq!(script.entries(3, 1), ["read 3..9"]);
    assert_eq!(script.entries(6, 1), NOTHING);
    assert_eq!(script.writer.next_timeout(), Some(Time(2_000_000_000)));
    assert_eq!(script.at(2000), ["upload 2: segment 1 with 3 cuts"]);
}

#[test]
fn a_hung_upload_is_repeated_and_holds_back_no_later_one() {
    let mut script = Script::started();
    script.cut(2000, 1);
    assert_eq!(script.entries(1, 1), ["upload 2: segment 1 with 1 cuts"]);
    assert_eq!(script.at(3000), ["repeat 2"]);
    script.cut(4000, 2);
    assert_eq!(script.entries(1, 1), ["upload 3: segment 2 with 1 cuts"]);
    assert_eq!(script.uploaded(3), NOTHING, "a segment counts only after those before it");
    assert_eq!(script.uploaded(2), ["stored 2000", "stored 4000", "upload 4: index"]);
}

#[test]
fn reading_pauses_while_the_destination_takes_nothing() {
    let mut script = Script::started();
    script.cut(100, 100);
    let outputs: Vec<_> = (0..4).map(|_| script.entries(1, 8 << 20).len()).collect();
    assert_eq!(outputs, [2, 2, 2, 0]);
    assert_eq!(script.uploaded(2).last().unwrap(), "read 4..100");
}

#[test]
fn a_timeline_is_continued_only_by_logs_that_have_its_last_entry() {
    let mut recording = Recording::new();
    (1..=5).for_each(|second| _ = recording.write_at(second * 1000));
    let take_over = |slot, read: Option<Read>| {
        let mut script = Script::on(recording.index(), Settings::example());
        let outputs = script.cut(0, slot);
        read.map_or(outputs, |read| script.answer(read))
    };
    assert_eq!(take_over(4, None), ["Stop(Diverged)"]);
    assert_eq!(take_over(7, None), ["read 5..5"]);
    assert_eq!(take_over(7, Some(Read::Replaced)), ["Stop(Diverged)"]);
    assert_eq!(take_over(7, Some(Read::Unavailable)), NOTHING);
    let same = Read::Entries { records: Vec::new(), fingerprint: 0, changes: Vec::new() };
    assert_eq!(take_over(7, Some(same)), ["read 5..7"]);
    assert_eq!(take_over(7, Some(Read::Compacted)), ["upload 0: segment 5 with 1 cuts", "Base"]);
}

#[test]
fn the_last_entry_of_a_base_after_a_gap_is_read_for_later_comparisons() {
    let mut script = Script::started();
    script.cut(500, 9);
    assert_eq!(script.answer(Read::Compacted), ["Base"]);
    script.writer.handle_checkpoint(9);
    assert_eq!(script.at(600), ["read 9..9"]);
    assert_eq!(script.entries(0, 0), NOTHING);
    assert_eq!(script.writer.recorder.index.streams[&0].fingerprint, Some(600));
}

#[test]
fn an_audit_stops_a_writer_that_is_not_alone_or_not_at_home() {
    let own = [segment(0, 2)];
    let other = [FileName::Index(writer(2))];
    for (files, heads, is_home, expected) in [
        (&own[..], &[2][..], true, &[][..]),
        (&own, &[2], false, &["Mark"]),
        (&own, &[3], true, &["Stop(Rival)"]),
        (&own, &[2, 1], true, &["Stop(Rival)"]),
        (&[], &[], true, &["Stop(Vanished)"]),
        (&other, &[2], false, &["Stop(Vanished)"]),
    ] {
        assert_eq!(
            Script::started().audited(files, heads, is_home),
            expected,
            "{files:?} {heads:?} {is_home}"
        );
    }
}

#[test]
fn a_missing_segment_is_made_up_for_by_a_new_base() {
    let mut script = Script::started();
    script.audited(&[segment(0, 2)], &[2], true);
    script.cut(2000, 1);
    script.entries(1, 1);
    script.uploaded(2);
    script.uploaded(3);
    assert_eq!(script.at(4000), ["Audit"]);
    assert_eq!(script.audited(&[segment(0, 2)], &[2], true), ["Base"]);
    script.writer.handle_checkpoint(1);
    assert_eq!(
        script.done(JobKind::Base, Done::Base(StoredFile::default())),
        ["upload 4: segment 2 with 0 cuts"]
    );
    assert_eq!(Vec::from_iter(script.writer.missing_files()), [&segment(1, 2)]);
}

#[test]
fn a_file_that_nothing_names_is_deleted_after_the_delay() {
    let files =
        [segment(0, 2), segment(0, 1), segment(5, 3), FileName::Index(writer(1)), FileName::Index(writer(2))];
    let mut script = Script::started();
    assert_eq!(script.audited(&files, &[2], true), NOTHING);
    assert_eq!([script.at(59_000), script.audited(&files, &[2], true)].concat(), ["Audit"]);
    assert_eq!([script.at(63_000), script.audited(&files, &[2], true)].concat(), ["Audit", "delete 2"]);
}

#[test]
fn a_merged_segment_stays_while_the_newest_stored_index_names_it() {
    let mut script = Script::started();
    // The index file's upload, number 3, hangs. So that file names only segment 0.
    for slot in 1..=16 {
        script.cut(2000 * slot, slot);
        script.entries(1, 1);
        script.uploaded(if slot == 1 { 2 } else { slot + 2 });
    }
    script.done(JobKind::Merge, Done::Merge(true));
    let files = Vec::from_iter((0..=16).map(|number| segment(number, 2)));
    assert_eq!(script.audited(&files, &[2], true), NOTHING);
    assert_eq!([script.at(400_000), script.audited(&files, &[2], true)].concat(), ["Audit"]);
}

#[test]
fn a_slow_audit_delays_the_next_by_at_most_half_the_retention() {
    let mut script = Script::started();
    script.writer.settings.retention = Duration::from_secs(60);
    script.at(10_000);
    script.audited(&[segment(0, 2)], &[2], true);
    assert_eq!(script.at(39_000), NOTHING);
    assert_eq!(script.at(40_000), ["Audit"]);
}

#[test]
fn deletions_that_fail_are_reported_until_one_succeeds() {
    let files = [segment(0, 2), segment(0, 1)];
    let mut script = Script::started();
    script.audited(&files, &[2], true);
    for (ms, done, undeleted) in [(60_000, None, 1), (64_000, Some(Done::Delete), 0)] {
        assert_eq!([script.at(ms), script.audited(&files, &[2], true)].concat(), ["Audit", "delete 1"]);
        script.writer.handle_job(script.now(), JobKind::Delete, done);
        assert_eq!(script.writer.undeleted_files(), undeleted);
    }
}

#[test]
fn segments_take_the_place_of_an_index_file_that_cannot_be_overwritten() {
    let mut script = Script::started();
    assert_eq!(script.cut(2000, 0), ["upload 2: index"]);
    assert!(script.writer.handle_upload_refused(script.now().mono, first_attempt(2)));
    assert_eq!(script.at(2000), ["upload 3: segment 1 with 0 cuts"]);
    assert_eq!(script.uploaded(3), ["stored 2000"]);
    assert_eq!(script.cut(26_000, 0), ["upload 4: segment 2 with 0 cuts", "upload 5: index"]);
    assert!(!script.writer.handle_upload_refused(script.now().mono, first_attempt(4)));
    assert_eq!(script.uploaded(4), ["stored 26000"]);
}

#[test]
fn entries_are_uncounted_until_a_count_includes_them() {
    for (counted_slot, expected) in [(0, true), (1, false)] {
        let mut script = Script::started();
        assert!(!script.writer.recorder.index.has_uncounted_entries());
        script.cut(100, 1);
        script.entries(1, 10);
        assert!(script.writer.recorder.index.has_uncounted_entries());
        script.writer.ask_for_counts();
        let value = Count { keys: 0, size_bytes: 0, revision: None };
        script.writer.measurements.counts.receive(vec![Measured { group: 0, slot: counted_slot, value }]);
        script.writer.record_measurements();
        assert_eq!(script.writer.recorder.index.has_uncounted_entries(), expected);
    }
}

#[test]
fn a_keyspace_is_drained_by_the_first_cut_after_the_request() {
    let mut script = Script::started();
    script.writer.drain(Time(200_000_000), "default".into());
    assert_eq!(script.cut(100, 0), ["WantCut"]);
    assert_eq!(script.cut(300, 0), ["upload 2: index"]);
    assert_eq!(script.uploaded(2), ["stored 300", r#"Drained { keyspace: "default", is_whole: true }"#]);
}

#[test]
fn the_promise_is_broken_after_the_interval_and_one_upload() {
    let settings = Settings { interval: Duration::from_secs(10), ..Settings::example() };
    let judged = [15, 16, 60, 61].map(|seconds| settings.judge(Duration::from_secs(seconds)));
    assert_eq!(judged, [Lag::Kept, Lag::Late, Lag::Late, Lag::FarBehind]);
}
