//! A session moves while no entry gets applied, as on slow disks.

use std::time::Duration;

use types::Wire;

use super::fixture::*;
use crate::protocol::{ConnectResponse, ErrorCode, Request, Zxid};
use crate::{Action, Command, EXPIRY_GRACE};

const SLOW: Duration = Duration::from_millis(300);
const EPOCH: u64 = 1;

fn with_node() -> (Cluster, Client) {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    cluster.succeed(&mut client, &[create("/mine", 1), set("/mine", b"old")]);
    (cluster, client)
}

fn proposal(cluster: &Cluster, client: &mut Client) -> Command {
    let Some(Action::Propose(command)) = client.connection.step(cluster.now.mono) else {
        panic!("no proposal")
    };
    command
}

/// Sends a handshake to member 1, and returns the entry that it proposes.
fn begin_move(cluster: &mut Cluster, session: ConnectResponse, last_zxid: Zxid) -> (Client, Command) {
    let mut client = cluster.send_handshake(1, session, last_zxid);
    let connect = proposal(cluster, &mut client);
    (client, connect)
}

/// What a member does at each renewal, given the unapplied part of its log.
fn renew(cluster: &mut Cluster, unapplied: &[&Command]) {
    preview(cluster, unapplied);
    cluster.renew(1);
    preview(cluster, unapplied);
}

fn preview(cluster: &Cluster, unapplied: &[&Command]) {
    cluster.replica(1).preview(
        unapplied.iter().map(|command| command.to_bytes()).collect(),
        EPOCH,
        cluster.now.mono,
    );
}

fn greeted_early(
    cluster: &mut Cluster,
    client: &mut Client,
    unapplied: &[&Command],
) -> Option<ConnectResponse> {
    cluster.skip(SLOW);
    renew(cluster, unapplied);
    let greeting = client.greeting(cluster);
    assert_eq!(client.connection.detach_handshake(), greeting.is_some());
    greeting
}

#[test]
fn reads_run_before_the_move_is_applied_and_writes_after_it() {
    let (mut cluster, mut old) = with_node();
    let (mut new, connect) = begin_move(&mut cluster, old.session, 0);
    assert_eq!(greeted_early(&mut cluster, &mut new, &[&connect]), Some(old.session));

    let got = cluster.call(&mut new, &[get("/mine", false), set("/mine", b"new"), get("/mine", false)]);
    assert_eq!(got.iter().map(Got::text).collect::<Vec<_>>(), ["old"]);

    old.send(&[delete("/mine")]);
    let late = proposal(&cluster, &mut old);
    cluster.commit(&connect).unwrap();
    cluster.perform(&mut old, Action::Propose(late));
    assert_eq!(old.output(&cluster), [Got::error(ErrorCode::SessionMoved)]);
    let got = cluster.call(&mut new, &[]);
    assert_eq!((got.len(), got[1].text()), (2, "new".into()), "and no second greeting");
}

#[test]
fn reads_wait_for_an_earlier_write_of_the_old_connection() {
    let (mut cluster, mut old) = with_node();
    old.send(&[set("/mine", b"in flight")]);
    let write = proposal(&cluster, &mut old);
    let (mut new, connect) = begin_move(&mut cluster, old.session, 0);
    assert!(greeted_early(&mut cluster, &mut new, &[&write, &connect]).is_some());
    assert_eq!(cluster.call(&mut new, &[get("/mine", false), Request::Ping]), [Got::Pong]);

    cluster.commit(&write).unwrap();
    renew(&mut cluster, &[&connect]);
    assert_eq!(cluster.call(&mut new, &[])[0].text(), "in flight");
}

#[test]
fn no_read_under_a_new_leader_misses_a_write_of_the_old_connection() {
    let (mut cluster, mut old) = with_node();
    old.send(&[set("/mine", b"in flight")]);
    let write = proposal(&cluster, &mut old);
    let (mut new, connect) = begin_move(&mut cluster, old.session, 0);
    assert!(greeted_early(&mut cluster, &mut new, &[&connect]).is_some());

    // The next leader has neither entry, and gets the write first.
    new.connection.note_epoch(EPOCH + 1);
    assert_eq!(cluster.call(&mut new, &[get("/mine", false), Request::Ping]), [Got::Pong]);
    cluster.commit(&write).unwrap();
    cluster.commit(&connect).unwrap();
    assert_eq!(cluster.call(&mut new, &[])[0].text(), "in flight");
}

#[test]
fn an_early_connection_keeps_its_session_through_an_earlier_attempt_and_a_long_wait() {
    let (mut cluster, old) = with_node();
    let mut given_up = cluster.send_handshake(0, old.session, 0);
    let earlier = proposal(&cluster, &mut given_up);
    let (mut new, connect) = begin_move(&mut cluster, old.session, 0);
    assert!(greeted_early(&mut cluster, &mut new, &[&earlier, &connect]).is_some());
    cluster.commit(&earlier).unwrap();
    for _ in 0..10 {
        cluster.pass(TIMEOUT / 3);
        assert_eq!(cluster.call(&mut new, &[Request::Ping]), [Got::Pong]);
        cluster.renew(1);
    }
    assert_eq!(cluster.paths(), ["/mine"]);
}

#[test]
fn a_move_waits_for_its_entry_unless_all_is_known() {
    let (mut cluster, old) = with_node();
    let (mut new, connect) = begin_move(&mut cluster, old.session, 0);
    assert!(!cluster.replica(1).has_slow_moves(cluster.now.mono), "healthy disks need no preview");
    assert_eq!(greeted_early(&mut cluster, &mut new, &[]), None, "the leader has not ordered it");

    preview(&cluster, &[&connect]);
    cluster.renew(1);
    preview(&cluster, &[]);
    assert_eq!(new.greeting(&cluster), None, "a new leader has dropped it");

    let (mut guess, wrong) =
        begin_move(&mut cluster, ConnectResponse { password: [0xff; 16], ..old.session }, 0);
    assert_eq!(greeted_early(&mut cluster, &mut guess, &[&wrong]), None, "the password is wrong");

    let zxid = cluster.replica(1).statistics().zxid;
    let (mut ahead, early) = begin_move(&mut cluster, old.session, zxid + 1);
    assert_eq!(greeted_early(&mut cluster, &mut ahead, &[&early]), None, "it has seen newer nodes");

    cluster.skip(TIMEOUT + EXPIRY_GRACE);
    assert!(matches!(cluster.fire(), Some(Command::Expire(_))));
    assert_eq!(
        greeted_early(&mut cluster, &mut new, &[&connect]),
        None,
        "the leader is expiring the session"
    );
}
