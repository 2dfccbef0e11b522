//! A timeline's files in a directory.

use std::sync::Arc;

use bytes::Bytes;
use destination::Destination;
use recovery_core::archive::index::{Merge, Merged, Place};
use recovery_core::archive::writer::Contents;
use recovery_core::archive::{FileName, Home, Index, Piece, Segment, Situation, WriterId};
use tempfile::TempDir;

use crate::{Error, Survey, Timeline};

const NAME: &str = "timeline-20270131T120000Z-1a2b";

/// Segment N has the entry in slot N + 1, and an index that ends at the time N + 1. The index file is the empty one.
async fn with_segments(count: u64) -> (TempDir, Timeline, WriterId) {
    let directory = tempfile::tempdir().unwrap();
    let destination = Arc::new(Destination::open(directory.path().to_str().unwrap()).unwrap());
    let timeline = Timeline::new(destination, NAME.to_owned(), None);
    let (_, head) = Home::begin(&Situation::default(), NAME.to_owned(), None, 1);
    timeline.create(&head).await.unwrap();
    for number in 0..count {
        let mut segment = Segment::default();
        segment
            .append(Place { group: 0, lineage: 0, slot: number + 1 }, vec![Bytes::from(number.to_string())]);
        let end_ms = number.cast_signed() + 1;
        let index = Index { end_ms, next_segment: number + 1, stored_segments: number, ..Index::default() };
        let contents = Contents::Segment(Piece::segment(number, head.writer.clone()), segment, index.into());
        timeline.put(&contents.file(), timeline.encode(&contents), None).await.unwrap();
    }
    (directory, timeline, head.writer)
}

fn cut_short(directory: &TempDir, file: &FileName) {
    let path = directory.path().join(NAME).join(file.to_string());
    let bytes = std::fs::read(&path).unwrap();
    std::fs::write(path, &bytes[..bytes.len() - 1]).unwrap();
}

#[tokio::test]
async fn the_index_is_rebuilt_from_the_newest_sound_segment() {
    let (directory, timeline, writer) = with_segments(2).await;
    let heads = async || {
        Vec::from_iter(
            timeline.inspect().await.unwrap().heads.iter().map(|it| (it.index.end_ms, it.is_rebuilt)),
        )
    };
    assert_eq!(heads().await, [(2, false)]);
    cut_short(&directory, &FileName::Index(writer.clone()));
    assert_eq!(heads().await, [(2, true)]);
    cut_short(&directory, &Piece::segment(1, writer.clone()).file());
    assert_eq!(heads().await, [(1, true)]);
    cut_short(&directory, &Piece::segment(0, writer).file());
    assert!(timeline.latest_index().await.unwrap_err().is_damage());
}

#[tokio::test]
async fn a_merged_file_has_its_sources_entries_in_one_block() {
    let (directory, timeline, writer) = with_segments(3).await;
    let sources: Vec<_> = (0..3).map(|number| Piece::segment(number, writer.clone())).collect();
    let merge =
        Merge { sources, into: Merged { piece: Piece { first: 0, last: 2, writer }, level: 1, bytes: 3 } };
    timeline.merge(&merge).await.unwrap();
    let (header, contents) = timeline.open_piece(&merge.into.piece).await.unwrap();
    assert_eq!(header.blocks.len(), 1);
    assert_eq!(timeline.records(&merge.into.piece, &contents, 0).await.unwrap(), ["0", "1", "2"]);

    std::fs::remove_file(directory.path().join(NAME).join(merge.sources[1].file().to_string())).unwrap();
    assert!(timeline.merge(&merge).await.unwrap_err().is_damage());
}

#[tokio::test]
async fn an_upload_does_not_create_a_timeline_that_is_gone() {
    let (directory, timeline, writer) = with_segments(0).await;
    std::fs::remove_dir_all(directory.path().join(NAME)).unwrap();
    let refused = timeline.put(&FileName::Index(writer), Bytes::new(), None).await;
    assert!(matches!(refused, Err(Error::Destination(error)) if error.is_damage()));
    assert!(!directory.path().join(NAME).exists());
}

#[test]
fn a_location_may_end_with_an_address() {
    let head = format!("{NAME}@0000000002.0000abcd");
    for (location, expected) in [
        (format!("s3://b/p/{NAME}/"), ("s3://b/p", Some(NAME))),
        (format!("/{head}"), ("/", Some(&*head))),
        ("20270131T120000Z-1a2b".to_owned(), (".", Some("20270131T120000Z-1a2b"))),
        ("/mnt/a@b".to_owned(), ("/mnt/a@b", None)),
    ] {
        assert_eq!(Survey::split(&location), expected);
    }
}
