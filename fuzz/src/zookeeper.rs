//! What ZooKeeper clients send, and the backups of ZooKeeper keyspaces.

use std::hash::Hasher;
use std::net::Ipv4Addr;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use state_machine::{EntryContext, StateMachine, Version};
use types::{Fingerprinter, Slot, Time, WallTime, Wire};
use zookeeper_machine::protocol::{Encode, Reply, Request, split_packet};
use zookeeper_machine::{
    Action, Command, Connection, ConnectionId, ConnectionSettings, Credentials, Image, Import, ImportError,
    Machine, Output,
};

/// Serves a connection's bytes, all of them pipelined. Each request reads back as it was written, each packet that is answered is answered
/// by a whole packet, and the nodes still form a tree.
pub fn zookeeper_packets(data: &[u8]) {
    let mut machine = Machine::default();
    let settings = ConnectionSettings {
        id: ConnectionId(1),
        password: [1; 16],
        address: (Ipv4Addr::LOCALHOST, 1).into(),
        credentials: Credentials::anonymous(Ipv4Addr::LOCALHOST.into()),
        quota_bytes: u64::MAX,
    };
    let mut connection = Connection::open(&machine.reader(), settings);
    let mut input = BytesMut::from(data);
    while let Ok(Some(packet)) = split_packet(&mut input) {
        let Ok(request) = connection.receive(&packet) else { break };
        if let Some(request) = request {
            let mut encoded = Vec::new();
            request.encode(7, &mut encoded);
            assert_eq!(Request::decode(&encoded[size_of::<i32>()..]), Ok((7, request)));
        }
    }
    while let Some(action) = connection.step(Time::default()) {
        match action {
            Action::Propose(command) => apply(&mut machine, &command).expect("only an import is refused"),
            Action::Read(read) => connection.replica().answer(&read, usize::MAX),
            Action::Sync | Action::LogIn(_) => {}
        }
        connection.complete(true);
    }
    let mut output = Output::default();
    connection.take_output(Time::default(), Waker::noop(), &mut output);
    let mut replies = BytesMut::from(&output.bytes[..]);
    for _ in 0..output.packets {
        let packet = split_packet(&mut replies).ok().flatten().expect("a whole packet");
        Reply::decode(&packet).expect("a header");
    }
    assert!(replies.is_empty());
    check_backup(&machine);
}

/// Imports the bytes as a file, and as the nodes of a file whose checksum is true.
pub fn znode_image(data: &[u8]) {
    for file in [data.to_vec(), file_with_nodes(data)] {
        if let Ok(machine) = import(file) {
            check_backup(&machine);
        }
    }
}

fn file_with_nodes(nodes: &[u8]) -> Vec<u8> {
    let (mut file, mut fingerprint) = (b"althing znodes 1".to_vec(), Fingerprinter::default());
    let no_zxid_or_sessions = [0; 12];
    for block in [&no_zxid_or_sessions, nodes] {
        file.buffer(Some(block));
        fingerprint.write(block);
    }
    file.buffer(Some(&[]));
    file.extend(fingerprint.finish128().to_be_bytes());
    file
}

/// A backup restores to the same nodes.
fn check_backup(machine: &Machine) {
    let file = Vec::from_iter(machine.reader().export().expect("it is whole").chunks().flatten());
    let nodes = Image::from_file(&file).expect("a backup can be read").nodes;
    let restored = import(file).expect("a backup can be restored");
    assert_eq!(restored.reader().export().expect("it is whole").nodes().collect::<Vec<_>>(), nodes);
    assert_eq!(restored.reader().statistics().size_bytes, machine.reader().statistics().size_bytes);
}

fn import(file: Vec<u8>) -> Result<Machine, ImportError> {
    let mut machine = Machine::default();
    for (index, part) in (0..).zip([Some(Bytes::from(file)), None]) {
        apply(&mut machine, &Command::Import(Import { upload: 1, index, part, quota_bytes: u64::MAX }))?;
    }
    Ok(machine)
}

fn apply(machine: &mut Machine, command: &Command) -> Result<(), ImportError> {
    let (at, mut replies) =
        (EntryContext { slot: Slot(1), wall: WallTime(1), seed: 0, version: Version::SUPPORTED }, Vec::new());
    let decoded = Command::from_bytes(command.to_bytes()).expect("a command reads back");
    machine.apply(&at, vec![Some(decoded)], &mut replies).expect("a machine in memory does not fail");
    replies.remove(0)
}
