//! What the Redis and memcached ports report of themselves.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use cluster::wait::PATIENCE;

use crate::process::{Server, converse, free_port, plan, wait_for};

#[test]
fn each_redis_port_names_its_own_address() {
    let [data, sentinel] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let _server = Server::start_with(&[&format!("--listen=redis={data},redis.sentinel={sentinel}")]);
    for address in [&data, &sentinel] {
        let port = format!("tcp_port:{}\r\n", address.split_once(':').unwrap().1);
        wait_for("its advertised address", || {
            let replies = converse(address, "INFO server\r\nCLIENT INFO\r\nQUIT\r\n");
            (replies.contains(&port) && replies.contains(&format!(" laddr={address} "))).then_some(())
        });
    }
}

#[test]
fn fragmentation_follows_from_the_sizes_beside_it() {
    let (_server, address) = serving("redis");
    let [resident, allocated, extra, ratio] = wait_for("a measurement", || {
        let info = converse(&address, "SET k v\r\nINFO memory\r\nQUIT\r\n");
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
        Some([
            field("used_memory_rss:")?,
            field("allocator_allocated:").filter(|bytes| *bytes > 0.0)?,
            field("mem_fragmentation_bytes:")?,
            field("mem_fragmentation_ratio:")?,
        ])
    });
    assert!((resident - allocated - extra).abs() < 1.0, "{resident} - {allocated} is not {extra}");
    assert!((resident / allocated - ratio).abs() < 0.01, "{resident} / {allocated} is not {ratio}");
}

#[test]
fn monitor_escapes_as_redis_does() {
    let (_server, address) = serving("redis");
    wait_for("the keyspace", || converse(&address, "DBSIZE\r\nQUIT\r\n").starts_with(":0").then_some(()));
    let mut monitor = TcpStream::connect(&address).unwrap();
    monitor.set_read_timeout(Some(PATIENCE)).unwrap();
    monitor.write_all(b"MONITOR\r\n").unwrap();
    let mut lines = BufReader::new(monitor).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "+OK");

    converse(&address, b"*2\r\n$4\r\nECHO\r\n$7\r\n'\"\\\x07\x08\n\xff\r\nQUIT\r\n");
    let line = lines.find(|line| line.contains("ECHO")).unwrap();
    assert!(line.ends_with(r#" "'\"\\\a\b\n\xff""#), "{line}");
}

#[test]
fn an_oversized_set_counts_as_no_delete() {
    const LEN: u32 = 2_000_000;
    let (_server, address) = serving("memcached");
    let store = || converse(&address, "set k 0 0 1\r\nv\r\nquit\r\n").starts_with("STORED").then_some(());
    wait_for("the keyspace", store);
    let value = vec![b'x'; LEN as usize];
    let text = [format!("set k 0 0 {LEN}\r\n").as_bytes(), &value, b"\r\nquit\r\n"].concat();
    let header = |opcode: u8, key_len: u8, extras_len: u8, body_len: u32| {
        [&[0x80, opcode, 0, key_len, extras_len, 0, 0, 0][..], &body_len.to_be_bytes(), &[0; 12]].concat()
    };
    let binary = [&header(0x01, 1, 8, LEN + 9)[..], &[0; 8], b"k", &value, &header(0x07, 0, 0, 0)].concat();
    for requests in [text, binary] {
        assert!(converse(&address, requests).contains("oo large"));
    }

    converse(&address, "delete k noreply\r\nget k\r\nquit\r\n");
    let stats = converse(&address, "stats\r\nquit\r\n");
    for line in ["store_too_large 2\r", "delete_hits 0\r", "delete_misses 1\r"] {
        assert!(stats.contains(line), "{line}: {stats}");
    }
}

#[test]
fn a_member_without_a_replica_says_that_it_cannot_tell_the_offset() {
    let cluster = plan(3).with_ports(&["shop"]).unwrap().started().unwrap();
    cluster.admin().run("keyspace create shop --model redis --replicas 1").unwrap();
    let is_stale = |member| {
        let mut redis = cluster.redis("shop", member).ok()?;
        redis.expect("set k v", "OK").ok()?;
        Some(redis.info("althing_repl_offset_stale").unwrap() == "1")
    };
    let stale = [0, 1, 2].map(|member| wait_for("the keyspace", || is_stale(member)));
    assert_eq!(stale.iter().filter(|is_stale| **is_stale).count(), 2, "{stale:?}");
}

fn serving(listener: &str) -> (Server, String) {
    let address = format!("127.0.0.1:{}", free_port());
    (Server::start_with(&[&format!("--listen={listener}={address}")]), address)
}
