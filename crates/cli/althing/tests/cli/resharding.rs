//! A reshard leaves every member able to go on alone. The crate `redis-machine` tries all the points at which their logs can end.

use cluster::wait::{eventually, until};

use crate::process::{althing, plan, stdout_of};

const KEYS: usize = 50;

#[test]
fn a_reshard_waits_for_a_member_that_is_down_and_goes_on_after_a_quorum_repair() {
    let mut cluster = plan(3).with_ports(&["redis"]).unwrap().started().unwrap();
    let admin = cluster.admin();
    for key in 0..KEYS {
        eventually(|| cluster.redis("redis", 0)?.expect(&format!("set key{key} old"), "OK")).unwrap();
    }
    admin.run("keyspace reshard redis --shards 2").unwrap();

    cluster.kill(&[2]).unwrap();
    eventually(|| admin.run("put k v")).unwrap();
    let address = format!("127.0.0.1:{}", cluster.nodes[0].client_port);
    let mut reshard =
        althing(&["keyspace", "reshard", "redis", "--shards", "1", "--endpoints", &address]).spawn().unwrap();
    until("the reshard names the member", || {
        Ok(cluster::http::get(&address, "/althing/v1/keyspaces/redis/reshard")?
            .contains("n3 has not confirmed"))
    })
    .unwrap();
    reshard.kill().and_then(|()| reshard.wait()).unwrap();

    cluster.kill(&[0, 1]).unwrap();
    stdout_of(&[
        "repair-quorum",
        "--i-accept-data-loss",
        "--data-dir",
        cluster.nodes[0].data_dir.to_str().unwrap(),
    ]);
    cluster.restart(&[0]).unwrap();
    eventually(|| admin.mentions("keyspace reshard redis", "1 shard")).unwrap();
    eventually(|| cluster.redis("redis", 0)?.expect("dbsize", &KEYS.to_string())).unwrap();
}
