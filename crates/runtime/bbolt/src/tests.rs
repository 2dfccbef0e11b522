//! Files go out and come back; what etcd makes of them, and we of etcd's, is seen by `cargo xtask e2e import`.
#![allow(clippy::unwrap_used)]

use std::io::{self, Write};

use types::Rng;

use super::check::check;
use super::*;

const PAGE: usize = 4096;

type Bucket<'a> = (&'a str, Vec<Row>);

fn written(buckets: &[Bucket<'_>]) -> Vec<u8> {
    let write = |out: &mut Vec<u8>, layout| {
        let mut writer = Writer::new(out, layout).unwrap();
        for (name, rows) in buckets {
            writer.bucket(name, rows.iter().cloned().map(Ok::<_, io::Error>)).unwrap();
        }
        writer.finish().unwrap()
    };
    let layout = write(&mut Vec::new(), Layout::default());
    let mut bytes = Vec::new();
    assert_eq!(write(&mut bytes, layout), layout);
    assert_eq!(bytes.len() as u64, layout.file_len());
    bytes
}

fn row(key: &str, value: &str) -> Row {
    (key.into(), value.into())
}

fn rows(bytes: &[u8], bucket: &str) -> Result<Vec<Row>, BboltError> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    Database::open(file.path())?.bucket(bucket)?.collect()
}

/// One bucket of nothing, one whose middle row takes three pages, one of three levels.
fn buckets() -> Vec<Bucket<'static>> {
    let many = (0..30_000).map(|number| row(&format!("{number:05}"), "value")).collect();
    let large = vec![row("a", "1"), row("b", &"2".repeat(10_000)), row("c", "3")];
    vec![("none", vec![]), ("large", large), ("many", many)]
}

#[test]
fn what_is_written_is_read() {
    let bytes = written(&buckets());
    for (name, expected) in buckets() {
        assert_eq!(rows(&bytes, name).unwrap(), expected, "{name}");
    }
    assert_eq!(rows(&bytes, "unheard of").unwrap(), []);
}

/// Small buckets stand where others have the number of their page.
#[test]
fn an_inline_bucket_is_read() {
    let page = &written(&[("b", vec![row("k", "v")])])[3 * PAGE..][..16 + 16 + 2];
    let inline = [&[0; 16][..], page].concat();
    let mut bytes = written(&[("b", vec![row("k", &"x".repeat(inline.len()))])]);
    // The value is made the bucket, and its page the root.
    let root = bytes[3 * PAGE..4 * PAGE].to_vec();
    bytes[4 * PAGE + 10..5 * PAGE].copy_from_slice(&root[10..]);
    bytes[4 * PAGE + 16] = 1;
    let value = 4 * PAGE + 16 + 16 + 1;
    bytes[value..value + inline.len()].copy_from_slice(&inline);
    assert_eq!(rows(&bytes, "k").unwrap(), [row("k", "v")]);
}

#[test]
fn a_damaged_meta_leaves_the_other() {
    let mut bytes = written(&buckets());
    bytes[PAGE + 30] ^= 1;
    assert_eq!(rows(&bytes, "none").unwrap(), []);
    bytes[30] ^= 1;
    assert!(matches!(rows(&bytes, "none"), Err(BboltError::NoMeta)));
    assert!(matches!(rows(b"not a database", "none"), Err(BboltError::NoMeta)));
}

/// Rows or an error, whatever stands there: no panic, no endless reading.
#[test]
fn damage_anywhere_is_survived() {
    let rows_of_two_levels = (0..300).map(|number| row(&format!("{number:05}"), "value")).collect();
    let good = written(&[("b", rows_of_two_levels), ("c", vec![row("k", &"v".repeat(5000))])]);
    for place in (0..good.len()).filter(|place| place % PAGE < 64) {
        for value in [0, 1, 3, 0x7f, 0xff] {
            let mut bytes = good.clone();
            bytes[place] = value;
            for bucket in ["b", "c"] {
                rows(&bytes, bucket).ok();
            }
        }
    }
    for len in (0..good.len()).step_by(512) {
        rows(&good[..len], "b").ok();
    }
}

#[test]
fn a_tree_that_runs_in_a_circle_ends() {
    let many: Vec<Row> = (0..300).map(|number| row(&format!("{number:05}"), "value")).collect();
    let mut bytes = written(&[("b", many)]);
    let branch = (3 * PAGE..bytes.len()).step_by(PAGE).find(|page| bytes[page + 8] == 1).unwrap();
    bytes[branch + 16 + 8] = (branch / PAGE) as u8;
    assert!(matches!(rows(&bytes, "b"), Err(BboltError::Damaged { .. })));
}

#[test]
fn keys_out_of_order_are_damage() {
    let bytes = written(&[("b", vec![row("1", ""), row("3", ""), row("2", "")])]);
    assert_eq!(rows(&bytes, "b").unwrap_err().to_string(), "page 3 is damaged: its keys are out of order");
}

/// `count` rows by ascending key, whose keys and values are as long as `lens` says.
fn numbered(count: u64, mut lens: impl FnMut() -> (u64, u64)) -> Vec<Row> {
    let row = |number: u64| {
        let (key_len, value_len) = lens();
        let mut key = number.to_be_bytes().to_vec();
        key.resize(key_len.max(8) as usize, b'k');
        (key, vec![b'v'; value_len as usize])
    };
    (0..count).map(row).collect()
}

/// With 1,000-byte keys a branch page holds 4 children, so these counts put every remainder on the last page of three levels.
/// With etcd's 17-byte keys it holds 123.
#[test]
fn a_tree_is_well_formed_at_every_size() {
    for (key_len, counts) in [(1000, 0..=90), (17, 122..=126), (17, 245..=249)] {
        for count in counts {
            let bytes = written(&[("key", numbered(count, || (key_len, 2500)))]);
            assert_eq!(check(&bytes), Ok(()), "{count} rows with keys of {key_len} bytes");
        }
    }
}

/// User and role names are keys, and may be longer than a page.
#[test]
fn random_buckets_are_well_formed_and_read_back() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let buckets = ["key", "authUsers", "lease"].map(|name| {
            let [key_max, value_max] = [(); 2].map(|()| *rng.pick(&[20, 300, 2100, 9000]).unwrap());
            let count = rng.below(60);
            (name, numbered(count, || (rng.below(key_max), rng.below(value_max))))
        });
        let bytes = written(&buckets);
        assert_eq!(check(&bytes), Ok(()), "seed {seed}");
        for (name, expected) in buckets {
            assert!(rows(&bytes, name).unwrap() == expected, "seed {seed}, bucket {name}");
        }
    }
}

#[test]
fn the_checker_finds_planted_faults() {
    // Pages 3 to 5 are leaves of two rows, and page 6 is the branch above them.
    let good = written(&[("b", numbered(6, || (8, 2000)))]);
    assert_eq!(check(&good), Ok(()));
    let (leaf, branch) = (4 * PAGE, 6 * PAGE);
    for (at, value, expected) in [
        (branch + 10, 1, "branch 6 has fewer than two children"),
        (branch + 10, 2, "page 5 is never used"),
        (branch + 32 + 8, 3, "page 3 is used twice"),
        (branch + 64 + 15, 1, "branch 6 misnames the first key of page 4"),
        (leaf + 10, 0, "leaf 4 is empty"),
        (leaf + 48 + 2008 + 7, 9, "the keys below page 6 are out of order"),
        (leaf + 16 + 13, 0x7f, "an element of page 4 lies outside of it"),
        (leaf, 9, "page 4 has another id"),
        (PAGE + 16 + 40, 9, "meta page 1 has the wrong checksum"),
    ] {
        let mut bytes = good.clone();
        bytes[at] = value;
        assert_eq!(check(&bytes), Err(expected.to_owned()));
    }
}
