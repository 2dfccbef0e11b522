//! Small groups on a perfect network. Faults are the subject of `sim-algorithms`.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use types::{Time, Wire};

use crate::*;

#[test]
fn a_member_that_leaves_is_not_taken_for_dead() {
    let mut group = Group::of(5);
    group.nodes[4].leave();
    group.run(1);
    group.nodes.pop();
    group.run(40);
    assert_eq!(group.states_of("n4"), [State::Left; 4]);
}

#[test]
fn a_crashed_member_is_declared_dead_and_later_forgotten() {
    let mut group = Group::of(5);
    group.nodes.pop();
    group.run(15);
    assert_eq!(group.states_of("n4"), [State::Dead; 4]);
    group.run(FORGET_AFTER_SECONDS + 60);
    assert_eq!(group.states_of("n4"), []);
}

#[test]
fn a_member_that_thaws_returns_with_its_refutation_metadata() {
    let mut group = Group::of(3);
    group.nodes[2].set_refutation_metadata("unchecked".into()).unwrap();
    group.nodes[2].set_metadata("checked".into()).unwrap();
    group.run(5);
    assert_eq!(group.nodes[0].other("n2").unwrap().metadata, "checked");

    let frozen = group.nodes.remove(2);
    group.run(15);
    assert_eq!(group.states_of("n2"), [State::Dead; 2]);
    group.nodes.push(frozen);
    group.run(60);
    let thawed = group.nodes[0].other("n2").unwrap();
    assert_eq!((thawed.state, &thawed.metadata[..]), (State::Alive, &b"unchecked"[..]));
}

#[test]
fn metadata_from_before_a_restart_is_refuted_as_soon_as_a_third_member_hears_of_it() {
    let mut group = Group::of(3);
    group.nodes[2].set_metadata("new".into()).unwrap();
    group.run(5);
    let current = group.nodes[2].me().clone();
    let stale = Member { metadata: "old".into(), ..current.clone() };
    let from = Peer::from(group.nodes[1].me());
    let packet = Packet { from, message: Message::ExchangeReply, updates: vec![stale.into()] };
    group.nodes[0].handle_packet(group.now, packet);
    group.run(2);
    let refuted = Member { incarnation: current.incarnation + 1, ..current };
    assert_eq!(group.nodes[1].other("n2"), Some(&refuted));
}

#[test]
fn a_name_moves_to_another_address_only_after_its_holder_has_died() {
    let mut group = Group::of(3);
    group.add("n2", 9, Bytes::new());
    group.run(5);
    assert_eq!(group.nodes[3].name_conflict(), Some(address(2)));
    assert_eq!(group.nodes[0].other("n2").unwrap().address, address(2));

    group.nodes.remove(2);
    group.run(90);
    let moved = group.nodes[0].other("n2").unwrap();
    assert_eq!((moved.address, moved.state), (address(9), State::Alive));
    assert_eq!(group.nodes[2].name_conflict(), None);
}

#[test]
fn a_node_that_hears_nobody_slows_its_probes_and_recovers() {
    let mut group = Group::of(5);
    group.deaf = Some(address(0));
    group.run(12);
    assert!(group.nodes[0].health_score() >= 3);
    group.deaf = None;
    group.run(90);
    assert_eq!(group.nodes[0].health_score(), 0);
    assert_eq!(group.states_of("n0"), [State::Alive; 4]);
}

/// `Group::deliver` checks the size and the encoding of every packet.
#[test]
fn the_longest_names_and_metadata_fit_into_packets() {
    let mut group = Group::default();
    let name = |port: u16| format!("{port:0>NAME_BYTES_MAX$}");
    for port in 0..8 {
        group.add(&name(port), port, vec![7; METADATA_BYTES_MAX].into());
    }
    group.run(10);
    group.nodes.pop();
    group.run(40);
    assert_eq!(group.states_of(&name(6)), [State::Alive; 6]);
    assert_eq!(group.states_of(&name(7)), [State::Dead; 7]);
}

#[test]
fn names_and_metadata_beyond_the_limits_are_refused() {
    assert_eq!(Member::new("", address(0), Bytes::new()), Err(LimitError::Name(0)));
    let too_long = Bytes::from(vec![0; METADATA_BYTES_MAX + 1]);
    assert_eq!(Group::of(1).nodes[0].set_metadata(too_long), Err(LimitError::Metadata(513)));
}

/// Agents and members of different releases share one group, so these bytes must not change.
#[test]
fn the_wire_format_is_fixed() {
    let member = Member::new("b", ([10, 0, 0, 2], 258).into(), Bytes::from_static(b"m")).unwrap();
    let packet = Packet {
        from: Peer { name: "a".into(), address: ([10, 0, 0, 1], 1).into() },
        message: Message::Ack(7),
        updates: vec![Update {
            member: Member { state: State::Suspect, ..member },
            accuser: Some("a".into()),
        }],
    };
    let header = b"\x01a\x04\x0a\0\0\x01\x01\0\x02\x07\0\0\0\x01\0\0\0".as_slice();
    let update = b"\x01b\x04\x0a\0\0\x02\x02\x01\0\0\0\0\0\0\0\0\x01\x01\0\0\0m\x01\x01a".as_slice();
    assert_eq!(packet.to_bytes(), [header, update].concat());
}

const FORGET_AFTER_SECONDS: u32 = 120;

#[derive(Default)]
struct Group {
    nodes: Vec<Swim>,
    now: Time,
    /// Packets to this address are lost.
    deaf: Option<SocketAddr>,
}

impl Group {
    fn of(size: u16) -> Group {
        let mut group = Group::default();
        (0..size).for_each(|port| group.add(&format!("n{port}"), port, Bytes::new()));
        group.run(5);
        group
    }

    fn add(&mut self, name: &str, port: u16, metadata: Bytes) {
        let config = Config { forget_after: Duration::from_secs(FORGET_AFTER_SECONDS.into()), ..Config::LAN };
        let mut node =
            Swim::new(config, Member::new(name, address(port), metadata).unwrap(), port.into(), self.now);
        node.set_seeds([address(0)]);
        self.nodes.push(node);
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds * 20 {
            self.now = self.now + Duration::from_millis(50);
            self.nodes.iter_mut().for_each(|node| node.handle_timeout(self.now));
            while let Some(output) = self.nodes.iter_mut().find_map(Swim::poll_output) {
                if let Output::Send { to, packet } = output {
                    self.deliver(to, packet);
                }
            }
        }
    }

    fn deliver(&mut self, to: SocketAddr, packet: Packet) {
        let bytes = packet.to_bytes();
        assert!(bytes.len() == packet.size() && bytes.len() <= PACKET_BYTES_MAX, "{packet:?}");
        assert_eq!(Packet::from_bytes(bytes).as_ref(), Ok(&packet));
        if let Some(node) = self.nodes.iter_mut().find(|node| node.me().address == to)
            && self.deaf != Some(to)
        {
            node.handle_packet(self.now, packet);
        }
    }

    fn states_of(&self, name: &str) -> Vec<State> {
        self.nodes.iter().filter_map(|node| Some(node.other(name)?.state)).collect()
    }
}

fn address(port: u16) -> SocketAddr {
    (std::net::Ipv6Addr::LOCALHOST, port).into()
}
