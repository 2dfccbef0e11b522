//! `keyspace create --from-config`: clients keep their names, passwords and rights.

use std::fs;

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::eventually;

use super::members::{self, SECOND};

/// The hash is that of "abc".
const ACL_FILE: &str = "user app on #ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad ~app:* %R~shared +@all -@hash -del
user reader on >look ~* -@all +get
user former off >gone ~* +@all";

/// Commands on one connection, each with a part of its reply.
const DIALOGUE: [(&str, &str); 20] = [
    ("get shared", "NOAUTH"),
    ("auth another", "WRONGPASS"),
    ("auth former gone", "WRONGPASS"),
    ("auth se\"cret", "OK"),
    ("config get maxmemory", "8388608"),
    ("client list", "addr="),
    ("config set notify-keyspace-events Egx", "OK"),
    ("set shared value", "OK"),
    ("auth app ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad", "WRONGPASS"),
    ("auth app abc", "OK"),
    ("set app:1 x", "OK"),
    ("get shared", "value"),
    ("set shared x", "NOPERM"),
    ("hset app:2 f v", "NOPERM"),
    ("eval return(redis.call('del','app:1')) 0", "no permissions"),
    ("publish app:1 x", "NOPERM"),
    ("auth reader look", "OK"),
    ("get shared", "value"),
    ("strlen shared", "NOPERM"),
    ("set shared x", "NOPERM"),
];

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = members::start(althing, 1)?;
    eventually(|| cluster.admin().run("upgrade finalize"))?;
    let path = cluster.dir().join("redis.conf");
    fs::write(cluster.dir().join("users.acl"), ACL_FILE)?;
    fs::write(cluster.dir().join("memory.conf"), "maxmemory 8mb")?;
    for (keyspace, text) in [
        (SECOND, "include memory.conf\nrequirepass \"se\\\"cret\"\naclfile users.acl"),
        ("third", "requirepass another"),
    ] {
        fs::write(&path, text)?;
        let create = format!("keyspace create {keyspace} --from-config {}", path.display());
        if keyspace == SECOND {
            cluster.admin().is_refused(&create, "authentication is off")?;
            for line in ["user add root:rootpwd", "user grant-role root root", "auth enable"] {
                cluster.admin().run(line)?;
            }
        }
        cluster.admin().run(&format!("--user root:rootpwd {create}"))?;
    }
    eventually(|| cluster.redis(SECOND, 0)?.call("auth app abc").map(drop))?;
    ensure!(cluster.redis(SECOND, 0)?.call("get shared").is_err(), "the port is open");
    let mut connection = cluster.redis(SECOND, 0)?;
    for (command, expected) in DIALOGUE {
        connection.send_lines(&[command])?;
        let reply = connection.read()?.flat();
        ensure!(reply.contains(expected), "{command}: {reply}");
    }
    let mut elsewhere = cluster.redis("redis", 0)?;
    elsewhere.call(&format!("auth app@{SECOND} abc"))?;
    ensure!(elsewhere.call("get app:1").is_err(), "the rights hold in another keyspace");
    println!("redis: the users of a redis.conf keep their passwords and rights, in their keyspace only");
    Ok(())
}
