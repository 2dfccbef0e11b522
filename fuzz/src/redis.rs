//! What Redis clients send, and the files that are imported from Redis.

use bytes::Bytes;
use redis_machine::reshard::SlotRange;
use redis_machine::{Import, Machine, RdbFile, RdbTrailer, Request};
use redis_port::{Limits, Parser};
use state_machine::{EntryContext, StateMachine, Version};
use types::{Slot, WallTime};

/// The commands in `data` when it arrives in pieces of `piece_len` bytes, and whether a protocol error follows them.
fn commands(data: &[u8], piece_len: usize) -> (Vec<Vec<Vec<u8>>>, bool) {
    let (mut parser, mut input, mut commands) = (Parser::default(), Vec::new(), Vec::new());
    for piece in data.chunks(piece_len) {
        input.extend_from_slice(piece);
        loop {
            match parser.parse(&mut input, Limits::Normal) {
                Ok(Some(len)) => {
                    commands.push(parser.arguments(&input).map(<[u8]>::to_vec).collect());
                    input.drain(..len);
                }
                Ok(None) => break,
                Err(_) => return (commands, true),
            }
        }
    }
    (commands, false)
}

/// Parses a connection's bytes all at once and in small pieces, and finds each command's keys.
pub fn resp_commands(data: &[u8]) {
    let whole = commands(data, usize::MAX);
    assert_eq!(whole, commands(data, 3));
    for command in whole.0.iter().filter(|command| !command.is_empty()) {
        let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        if let Ok(spec) = redis_machine::table().resolve(&args) {
            assert!(spec.keys_of(&args).count() < args.len());
        }
    }
}

/// Parses an RDB file, also without its checksum. What is accepted must be imported, and its export must import to the same export.
pub fn rdb_file(data: &[u8]) {
    let mut unverified = data.to_vec();
    unverified[data.len().saturating_sub(size_of::<u64>())..].fill(0);
    let Ok(file) =
        RdbFile::parse(Bytes::copy_from_slice(data)).or_else(|_| RdbFile::parse(unverified.into()))
    else {
        return;
    };
    let exported = import_and_export(&file);
    let again = RdbFile::parse(exported.clone()).expect("an export can be parsed");
    assert!(again.is_verified && again.keys.len() <= file.keys.len());
    assert_eq!(import_and_export(&again), exported);
}

/// Leaves out libraries and settings, which an import may refuse.
fn import_and_export(file: &RdbFile) -> Bytes {
    let parts = file.keys.iter().flat_map(|key| file.parts(key, usize::MAX)).collect();
    let request = Request::Import { import: Import { parts, ..Import::default() }, quota_bytes: 0 };
    let (mut machine, mut outcomes) = (Machine::default(), Vec::new());
    let at = EntryContext { slot: Slot(1), wall: WallTime(1), seed: 0, version: Version::SUPPORTED };
    machine.apply(&at, vec![Some(request)], &mut outcomes).expect("a machine in memory does not fail");
    assert_eq!(String::from_utf8_lossy(&outcomes[0].replies), "");
    let (export, mut trailer) = (machine.reader().lock().export(), RdbTrailer::default());
    let mut exported = export.preamble();
    exported.extend(export.into_keys(&SlotRange::ALL.into()).flatten());
    trailer.follow(&exported);
    [exported, trailer.finish()].concat().into()
}
