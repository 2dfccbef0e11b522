use super::fixture::*;
use crate::protocol::{Acl, EventKind, Read, Request, SetWatches, Write, opcode, permission};

const CONFIG: &str = "/zookeeper/config";

fn restore<'a>(paths: &[&'a str]) -> Request<'a> {
    let data = paths.iter().map(|path| (*path).into()).collect();
    let (exist, child, persistent, recursive) = Default::default();
    Request::Read(Read::SetWatches(SetWatches { zxid: 0, data, exist, child, persistent, recursive }))
}

#[test]
fn a_restored_watch_tells_nothing_of_a_node_that_may_not_be_read() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    let hide =
        Write::SetAcl { path: "/private".into(), acl: vec![Acl::anyone(permission::WRITE)], version: -1 };
    cluster.succeed(&mut client, &[create("/open", 0), create("/private", 0), Request::Write(hide)]);
    let got = cluster.call(&mut client, &[restore(&["/open", "/private", "/gone"])]);
    let events = [Got::event(EventKind::DataChanged, "/open"), Got::event(EventKind::Deleted, "/gone")];
    assert_eq!((&got[..2], got.len()), (&events[..], 3));
}

#[test]
fn a_watch_from_before_a_fork_fires_although_its_node_is_older() {
    let mut cluster = Cluster::new();
    cluster.upgrade();
    let mut client = cluster.connect(0);
    cluster.succeed(&mut client, &[create("/a", 0)]);
    let zxid = |cluster: &Cluster| cluster.replica(0).lock().state.zxid;
    let events_after = |cluster: &mut Cluster, zxid| {
        let (data, child) = (vec!["/a".into()], vec!["/a".into()]);
        let (exist, persistent, recursive) = Default::default();
        let set = SetWatches { zxid, data, exist, child, persistent, recursive };
        let mut client = cluster.connect(1);
        let mut got = cluster.call(&mut client, &[Request::Read(Read::SetWatches(set))]);
        got.retain(|it| matches!(it, Got::Event(..)));
        got
    };
    let kept = zxid(&cluster);
    assert_eq!(events_after(&mut cluster, kept), []);

    cluster.fork();
    let mut checkpoint = cluster.members[0].checkpoint().unwrap();
    cluster.members[1].restore(&mut |index| Some(checkpoint.chunk(index).unwrap()?.0)).unwrap();

    let fired = [Got::event(EventKind::DataChanged, "/a"), Got::event(EventKind::ChildrenChanged, "/a")];
    assert_eq!(events_after(&mut cluster, kept + 10), fired);
    let current = zxid(&cluster);
    assert_eq!(events_after(&mut cluster, current), []);
}

#[test]
fn clients_read_and_watch_the_ensemble() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    let changed = [Got::event(EventKind::DataChanged, CONFIG)];
    cluster.replica(0).set_ensemble("server.1=a");
    assert_eq!(cluster.call(&mut client, &[get(CONFIG, true)])[0].text(), "server.1=a");
    cluster.replica(0).set_ensemble("server.1=a");
    assert_eq!(client.output(&cluster), []);
    cluster.replica(0).set_ensemble("server.2=b");
    assert_eq!(client.output(&cluster), changed);
    assert_eq!(cluster.call(&mut client, &[restore(&[CONFIG])])[..1], changed);
}

#[test]
fn only_a_packet_that_restores_watches_may_exceed_the_limit() {
    let mut cluster = Cluster::new();
    let mut client = cluster.connect(0);
    let split = |length: i32, header: &[i32]| {
        let mut input = [length].iter().chain(header).flat_map(|int| int.to_be_bytes()).collect();
        client.connection.split_packet(&mut input, 4).map(|packet| packet.is_some()).ok()
    };
    assert_eq!(split(8, &[-8, opcode::SET_WATCHES]), Some(true));
    assert_eq!(split(16 << 20, &[-8, opcode::SET_WATCHES2]), Some(false));
    assert_eq!(split(8, &[]), Some(false), "its opcode has yet to come");
    assert_eq!(split(8, &[1, opcode::SET_DATA]), None);
    assert_eq!(split(17 << 20, &[-8, opcode::SET_WATCHES]), None);
    assert_eq!(split(-1, &[]), None);

    cluster.succeed(&mut client, &[create("/a", 0)]);
    assert!(client.connection.split_packet(&mut 8i32.to_be_bytes()[..].into(), 4).is_err());
}
