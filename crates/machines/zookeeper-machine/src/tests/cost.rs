//! A request costs what it answers: its allocations stay when what it passes over grows tenfold.

use super::fixture::*;
use crate::protocol::{Read, Request, Write};

/// What a keyspace holds besides what the requests ask for.
#[derive(Clone, Copy, Debug)]
struct Surroundings {
    /// Of the children of `/parent`, which no request returns.
    data_bytes: usize,
    other_nodes: usize,
    other_sessions: usize,
    other_watches: usize,
    /// Of the lock.
    past_holders: usize,
}

const BASE: Surroundings = Surroundings {
    data_bytes: 2_000,
    other_nodes: 100,
    other_sessions: 10,
    other_watches: 100,
    past_holders: 50,
};

/// The number and the bytes of the allocations of each request.
fn costs(around: Surroundings) -> Vec<(&'static str, [u64; 2])> {
    let mut cluster = Cluster::new();
    let (mut client, mut other) = (cluster.connect(0), cluster.connect(0));
    let parents = ["/lock", "/other", "/parent", "/watched"].map(|path| create(path, 0));
    cluster.succeed(&mut client, &parents);
    for path in ["/parent/a", "/parent/b"] {
        cluster.succeed(&mut client, &[create(path, 0), set(path, &vec![7; around.data_bytes])]);
    }
    for path in (0..around.past_holders).map(|number| format!("/lock/{number}")) {
        cluster.succeed(&mut other, &[create(&path, 1), delete(&path)]);
    }
    for path in (0..around.other_nodes).map(|number| format!("/other/{number}")) {
        cluster.succeed(&mut other, &[create(&path, 1)]);
    }
    for path in (0..around.other_watches).map(|number| format!("/watched/{number}")) {
        cluster.succeed(&mut other, &[add_watch(&path, 1)]);
    }
    let _others: Vec<_> = (0..around.other_sessions).map(|_| cluster.connect(0)).collect();
    let children = |path: &'static str| {
        Request::Read(Read::GetChildren { path: path.into(), watch: false, with_stat: true })
    };
    let requests = [
        create("/lock/mine", 1),
        children("/lock"),
        children("/parent"),
        get("/other", true),
        Request::Read(Read::Exists { path: "/parent/a".into(), watch: false }),
        Request::Read(Read::GetAcl { path: "/parent/a".into() }),
        Request::Read(Read::GetAllChildrenNumber { path: "/parent".into() }),
        Request::Read(Read::GetEphemerals { prefix: "/".into() }),
        add_watch("/lock/next", 0),
        set("/watched", b"data"),
        delete("/parent/b"),
        Request::Sync { path: "/".into() },
        Request::Ping,
        Request::Write(Write::CloseSession),
    ];
    let measure = |request: Request<'_>| {
        let name = request.name();
        let allocated =
            allocation_counter::measure(|| assert_eq!(cluster.call(&mut client, &[request]).len(), 1));
        (name, [allocated.count_total, allocated.bytes_total])
    };
    requests.map(measure).into()
}

#[test]
fn no_request_pays_for_what_it_passes_over() {
    let base = costs(BASE);
    for grown in [
        Surroundings { data_bytes: 10 * BASE.data_bytes, ..BASE },
        Surroundings { other_nodes: 10 * BASE.other_nodes, ..BASE },
        Surroundings { other_sessions: 10 * BASE.other_sessions, ..BASE },
        Surroundings { other_watches: 10 * BASE.other_watches, ..BASE },
        Surroundings { past_holders: 10 * BASE.past_holders, ..BASE },
    ] {
        for ((name, cost), (_, base)) in costs(grown).into_iter().zip(&base) {
            // A write may split a node of a map, at both replicas.
            let stays = cost[0] <= base[0] + 8 && cost[1] <= base[1] + 8_192;
            assert!(stays, "{name} costs {cost:?} with {grown:?}, and cost {base:?}");
        }
    }
}
