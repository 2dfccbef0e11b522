//! The packets that ZooKeeper clients receive.

use std::net::Ipv4Addr;
use std::task::Waker;

use state_machine::{Applier, Header, Output, StateMachine};
use types::Time;
use zookeeper_machine::{Connection, ConnectionId, ConnectionSettings, Credentials, Machine, Status};

use super::{Player, text};

/// The machine answers only connections that are open on its member, so the player holds all that a scenario may use.
pub struct Znodes(Vec<Option<Connection>>);

impl Znodes {
    /// Connections are numbered from 1 to this.
    pub const CONNECTIONS: u8 = 8;

    /// Opens the connection with this number.
    pub fn connection(machine: &Machine, number: u8, quota_bytes: u64) -> Connection {
        let settings = ConnectionSettings {
            id: ConnectionId(number.into()),
            password: [number; 16],
            address: (Ipv4Addr::LOCALHOST, 1).into(),
            credentials: Credentials::anonymous(Ipv4Addr::LOCALHOST.into()),
            quota_bytes,
        };
        Connection::open(&machine.reader(), settings)
    }
}

impl Player for Znodes {
    type Machine = Machine;

    const FILE: &'static str = "znodes.gz";

    fn empty() -> Applier<Machine> {
        Applier::new(Machine::default(), Header::default())
    }

    fn new(machine: &Machine) -> Znodes {
        Znodes((1..=Znodes::CONNECTIONS).map(|number| Some(Znodes::connection(machine, number, 0))).collect())
    }

    fn describe(&mut self, output: &Output<Machine>) -> Vec<String> {
        let errors = output.replies.iter().filter_map(|reply| reply.as_ref().err());
        let mut seen: Vec<_> = errors.map(|error| format!("error: {error}")).collect();
        for (number, open) in (1..).zip(&mut self.0) {
            let Some(connection) = open else { continue };
            let mut packets = zookeeper_machine::Output::default();
            let status = connection.take_output(Time::default(), Waker::noop(), &mut packets);
            if !packets.bytes.is_empty() {
                seen.push(format!("to {number}: {}", text(&packets.bytes)));
            }
            if matches!(status, Status::Closed(_)) {
                seen.push(format!("closed {number}"));
                *open = None;
            }
        }
        seen
    }
}
