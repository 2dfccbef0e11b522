//! Files of our own, whole and damaged. `e2e redis-import` exchanges files with a real Redis.

use bytes::Bytes;
use state_machine::{EntryContext, StateMachine, Version};
use types::{Slot, WallTime};

use super::*;
use crate::reshard::SlotRange;
use crate::{Batch, Machine, Request};

const COMMANDS: [&str; 10] = [
    "set text value pxat 5000",
    "set gone value pxat 1500",
    "rpush list a b c",
    "hset hash f 1 g 2",
    "zadd sorted 1.5 a -inf b",
    "xadd stream 1-1 f v",
    "xgroup create stream group 0",
    "xreadgroup group group ann streams stream >",
    "config set maxmemory-policy allkeys-lfu",
    "sadd set x y",
];

#[test]
fn a_client_cannot_restore_a_value_past_the_hard_limit() {
    // A string that is one byte, and then `runs` copies of 264 bytes.
    let restore = |runs: usize, client| {
        let compressed = [vec![0, b'x'], [0xe0, 0xff, 0].repeat(runs)].concat();
        let length = |bytes: usize| [&[0x80][..], &(bytes as u32).to_be_bytes()].concat();
        let body = [vec![0, 0xc3], length(compressed.len()), length(1 + 264 * runs), compressed].concat();
        let mut batch = Batch { client, quota_bytes: 2_000, ..Batch::default() };
        batch.commands.push(&[b"restore", b"key", b"0", &checksum::seal_payload(body)]);
        apply(&mut Machine::default(), 0, Request::Batch(batch))
    };
    let client = crate::ClientId { number: 1, ..Default::default() };
    let fitting = crate::limits::QUOTA_MARGIN_MIN as usize / 264;
    assert!(restore(100, client).starts_with("+OK"));
    assert!(restore(fitting + 100, client).starts_with("-OOM"));
    assert!(restore(fitting + 100, Default::default()).starts_with("+OK"), "an import");
    let bytes = allocation_counter::measure(|| assert!(restore(400_000, client).starts_with("-OOM")));
    assert!(bytes.bytes_max < 20_000_000, "{bytes:?}");
}

#[test]
fn an_export_imports_to_the_same_file_whole_or_in_parts() {
    let original = example();
    let file = RdbFile::parse(original.clone()).unwrap();
    assert!(file.is_verified && file.keys.len() == 6);
    for part_len in [usize::MAX, 7] {
        let mut import = Import { settings: file.settings.clone(), ..Import::default() };
        import.parts = file.keys.iter().flat_map(|key| file.parts(key, part_len)).collect();
        let mut machine = Machine::default();
        assert_eq!(apply(&mut machine, 2000, Request::Import { import, quota_bytes: 0 }), "");
        assert_eq!(export(&machine), original);
    }
}

#[test]
fn a_file_has_the_same_keys_wherever_it_is_split() {
    let original = example();
    let parts = |file: &RdbFile| Vec::from_iter(file.keys.iter().flat_map(|key| file.parts(key, usize::MAX)));
    let (range, _) = RdbFile::locate_records(&original, original.len() as u64).unwrap();
    let records = original.slice(range.start as usize..range.end as usize);
    let whole = RdbFile::parse(original).unwrap();
    for at in 0..records.len() {
        let (first, len) = RdbFile::default().parse_next(records.slice(..at), false).unwrap();
        let (second, _) = first.parse_next(records.slice(len..), true).unwrap();
        assert_eq!([parts(&first), parts(&second)].concat(), parts(&whole), "split at {at}");
        assert_eq!([first.settings, second.settings].concat(), whole.settings, "split at {at}");
    }
}

#[test]
fn a_modules_own_record_is_skipped_and_its_keys_are_refused() {
    let file = |records: &[&[u8]]| {
        RdbFile::parse([b"REDIS0009", &*records.concat(), &[255], &[0; 8]].concat().into())
    };
    // The id of `ReJSON-RL` at version 3; then when it was saved, and a field of each kind.
    let id = [&[0x81][..], &0x45e2_5238_df91_2c03_u64.to_be_bytes()].concat();
    let fields = b"\x02\x01\x01\x07\x03abcd\x04abcdefgh\x05\x02hi\x00";
    let parsed = file(&[&[247], &id, fields, b"\x00\x01k\x01v"]).unwrap();
    assert_eq!(
        (parsed.keys.len(), Vec::from_iter(parsed.skipped_modules)),
        (1, vec!["ReJSON-RL".to_owned()])
    );
    assert_eq!(file(&[&[247], &id, b"\x06"]).unwrap_err(), RdbError::Malformed("a module's record"));
    assert!(file(&[b"\x07\x01k", &id, b"\x00"]).unwrap_err().to_string().contains("a module's data"));
}

#[test]
fn an_import_counts_as_running_until_an_entry_comes_after_a_pause() {
    let mut machine = Machine::default();
    assert!(!machine.is_importing());
    apply(&mut machine, 1_000, Request::Import { import: Import::default(), quota_bytes: 0 });
    apply(&mut machine, 2_000, Request::Tick);
    assert!(machine.is_importing());
    apply(&mut machine, 4_000, Request::Tick);
    assert!(!machine.is_importing());
}

#[test]
fn the_stored_order_of_keys_is_that_of_an_export() {
    let mut file = RdbFile::parse(example()).unwrap();
    let exported = Vec::from_iter(file.keys.iter().map(|key| (key.db, key.name.clone())));
    file.keys.reverse();
    assert!(file.keys_in_stored_order().iter().map(|key| (key.db, key.name.clone())).eq(exported));
}

#[test]
fn a_part_that_is_repeated_or_missing_is_an_error() {
    let file = RdbFile::parse(example()).unwrap();
    let parts: Vec<Part> = file.parts(&file.keys[0], 4).collect();
    for order in [&[0, 1, 1][..], &[0, 2]] {
        let import =
            Import { parts: order.iter().map(|index| parts[*index].clone()).collect(), ..Import::default() };
        let request = Request::Import { import, quota_bytes: 0 };
        assert!(apply(&mut Machine::default(), 0, request).contains("was changed"));
    }
}

#[test]
fn every_truncation_and_every_changed_byte_is_refused() {
    let original = example();
    for at in 0..original.len() {
        assert!(RdbFile::parse(original.slice(..at)).is_err(), "cut at {at}");
        let mut changed = original.to_vec();
        changed[at] ^= 0x41;
        assert!(RdbFile::parse(changed.clone().into()).is_err(), "changed at {at}");
        // Without a checksum it may be accepted, but not as verified.
        changed[original.len() - 8..].fill(0);
        assert!(!RdbFile::parse(changed.into()).is_ok_and(|file| file.is_verified));
    }
}

fn example() -> Bytes {
    let mut machine = Machine::default();
    for (number, command) in COMMANDS.into_iter().enumerate() {
        let mut batch = Batch { db: (number / 9) as u8, ..Batch::default() };
        batch.commands.push(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        assert!(!apply(&mut machine, 200 * number as i64, Request::Batch(batch)).starts_with('-'));
    }
    export(&machine)
}

fn apply(machine: &mut Machine, now_ms: i64, request: Request) -> String {
    let (at, mut outcomes) = (
        EntryContext { slot: Slot(1), wall: WallTime(now_ms), seed: 0, version: Version::SUPPORTED },
        Vec::new(),
    );
    machine.apply(&at, vec![Some(request)], &mut outcomes).unwrap();
    String::from_utf8_lossy(&outcomes[0].replies).into_owned()
}

fn export(machine: &Machine) -> Bytes {
    let (export, mut trailer) = (machine.reader().lock().export(), RdbTrailer::default());
    let mut file = export.preamble();
    file.extend(export.into_keys(&SlotRange::ALL.into()).flatten());
    trailer.follow(&file);
    [file, trailer.finish()].concat().into()
}
