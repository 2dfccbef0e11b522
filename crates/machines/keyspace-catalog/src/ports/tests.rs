use super::*;
use crate::{Member, Update};

#[test]
fn members_on_one_machine_take_consecutive_numbers_and_keep_them() {
    let offsets =
        |catalog: &Catalog, sites: &[Site]| Vec::from_iter(catalog.port_offsets(sites).into_values());
    let empty = Catalog::default();
    assert_eq!(offsets(&empty, &sites("a:2379 b:2379 c:2379")), [0, 0, 0]);
    assert_eq!(offsets(&empty, &sites("balancer:2379 balancer:2379 balancer:2379")), [0, 0, 0]);
    assert_eq!(offsets(&empty, &sites("localhost:32379 127.0.0.1:2379 b:2379")), [0, 1, 0]);

    let shared = sites("h:2379 h:22379 h:32379 h:42379");
    let published = (1..3).fold(empty, |catalog, index| {
        catalog.with_addresses(shared[index].member, &[shared[index].offset_row(index as u16)])
    });
    assert_eq!(offsets(&published, &shared[1..3]), [1, 2], "n1 has left");
    assert_eq!(offsets(&published, &shared[1..]), [1, 2, 0], "n4 takes its numbers");
    assert_eq!(offsets(&published, &sites("a:2379 b:2379 c:2379")), [0, 0, 0], "they have moved apart");
}

#[test]
fn a_number_that_is_in_use_on_a_members_machine_is_refused() {
    let listened = |listener: &str, address: &str| ListenerAddress {
        member: NodeId(2),
        listener: listener.to_owned(),
        address: address.to_owned(),
        is_tls: false,
    };
    let before = create(&Catalog::default(), "queue", "port=7000")
        .with_addresses(NodeId(2), &[listened("redis", "h:6380"), listened("other", "elsewhere:8000")]);
    let (apart, shared) = (sites("a:2379 h:2379"), sites("h:2379 h:22379"));
    for (sites, name, options, expected) in [
        (&apart, "cache", "port=7001 sentinel-port=8000", "ok"),
        (&apart, "cache", "port=7000", "n1 cannot have port 7000: it uses that for queue"),
        (&apart, "cache", "port=2379", "n1 cannot have port 2379: it uses that for clients"),
        (&apart, "cache", "port=6380", "n2 cannot have port 6380: it uses that for redis"),
        (
            &apart,
            "cache",
            "port=7001 sentinel-port=7001",
            "n1 cannot have port 7001: it uses that for cache.sentinel",
        ),
        (&apart, "cache", "sentinel-port=7001", "a Sentinel names the port"),
        (&apart, "redis", "sentinel-port=7001", "ok"),
        (&apart, "redis", "port=6380", "ok"),
        (&apart, "redis", "port=6390", "n2 serves redis at h:6380 by its --listen"),
        (&shared, "cache", "port=7002", "ok"),
        (&shared, "cache", "port=7001", "n1 cannot have port 7001: n2 uses that for queue"),
        (
            &shared,
            "cache",
            "port=6999",
            "n2 cannot have port 7000: n1 uses that for queue; members that share",
        ),
        (&shared, "cache", "port=65535", "n2 would need a port above 65535"),
    ] {
        let found = create(&before, name, options).check_ports(&before, name, sites).err();
        assert!(found.as_deref().unwrap_or("ok").starts_with(expected), "{name} {options}: {found:?}");
    }
}

#[test]
fn an_option_that_would_have_no_effect_is_refused() {
    for (name, options, expected) in [
        ("cache", "port=1 port-tls=off port-auth=none sentinel-port=2 sentinel-auth=required", "ok"),
        ("cache", "port=0", "port must be a number"),
        ("cache", "port=1 port-auth=off", "port-auth must be cluster or"),
        ("cache", "port-auth=required", "port-auth is for a port"),
        ("cache", "port=1 sentinel-auth=none", "sentinel-auth is for a port"),
        ("memcached", "port=1 sentinel-port=2", "only a keyspace that serves Redis clients"),
        ("system", "port=1", "keyspace \"system\" has no port"),
    ] {
        let found = check_options(&spec(name, options)).err();
        assert!(found.as_deref().unwrap_or("ok").starts_with(expected), "{options}: {found:?}");
    }
}

#[test]
fn a_closed_port_takes_its_sentinel_and_its_exceptions_with_it() {
    let catalog = create(
        &Catalog::default(),
        "cache",
        "port=1 port-auth=none sentinel-port=2 port-tls=off reads=lease",
    );
    let left_by = |option: &str| {
        let update = Update { options: [(option.to_owned(), None)].into(), ..Update::default() };
        Vec::from_iter(update.applied_to(&catalog.keyspaces()[0]).options.into_keys()).join(" ")
    };
    assert_eq!(left_by("port"), "reads");
    assert_eq!(left_by("sentinel-port"), "port port-auth port-tls reads");
}

#[test]
fn a_keyspace_that_takes_the_place_of_another_takes_its_ports() {
    let catalog = create(&create(&Catalog::default(), "cache", "port=1"), "staged", "port=2 port-auth=none");
    let [port] = &Vec::from_iter(catalog.replace("cache", "staged").unwrap().ports())[..] else { panic!() };
    assert_eq!((&*port.name, port.number, port.login), ("cache", 1, Login::Cluster));
}

#[test]
fn a_state_counts_only_for_the_settings_that_it_was_published_for() {
    let (member, first) = (NodeId(1), create(&Catalog::default(), "cache", "port=1"));
    let port = first.ports().next().unwrap();
    assert!(!first.follows_ports(member, "cache"));
    let state = PortState::Unbound("it is in use".to_owned());
    let published = first.with_addresses(member, &[port.state_row(member, &state)]);
    assert_eq!(published.port_state(member, &port), Some(state));
    assert!(published.follows_ports(member, "cache"));
    assert_eq!(published.port_state(member, &Port { login: Login::Required, ..port }), None);
    assert!(!published.delete("cache").unwrap().follows_ports(member, "cache"));
}

/// Members n1, n2 and so on, with these client addresses.
fn sites(addresses: &str) -> Vec<Site> {
    let site = |(id, address)| {
        Site::new(NodeId(id), &format!("n{id}"), &[format!("http://{address}")], &[]).unwrap()
    };
    (1..).zip(addresses.split(' ')).map(site).collect()
}

fn spec(name: &str, options: &str) -> Spec {
    let pairs = options.split(' ').map(|pair| pair.split_once('=').unwrap());
    let options = pairs.map(|(option, value)| (option.to_owned(), value.to_owned())).collect();
    Spec { options, ..Spec::new(name, "redis", 0) }
}

fn create(catalog: &Catalog, name: &str, options: &str) -> Catalog {
    let member =
        |id| Member { id: NodeId(id), peer_urls: vec![format!("http://m{id}:2380")], is_voter: true };
    catalog.create(&spec(name, options), &[1, 2].map(member)).unwrap()
}
