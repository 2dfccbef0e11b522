use super::fixture::*;
use crate::protocol::{Acl, EventKind, Read, Request, SetWatches, Write, permission};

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
