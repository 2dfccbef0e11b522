//! Redis as a cache, a store of structures, and a job queue in Lua.

use std::net::SocketAddr;

use anyhow::{Context, bail};
use cluster::redis::{Connection, Reply};
use rand::random_range;
use rand::seq::IndexedRandom;

use super::{Operation, key_number, value};

/// Weights and commands. `#` stands for a key's number and `@` for a value. Commands with `; ` between them are sent together.
type Mix = [(u32, &'static str)];

const STRINGS: &Mix = &[
    (12, "SET page:# @"),
    (4, "GET page:#"),
    (2, "SET session:# @ PX 3000"),
    (1, "INCR visits:#"),
    (1, "DEL page:#"),
];

const READS: &Mix = &[
    (24, "GET page:#"),
    (2, "MGET page:# session:# visits:#"),
    (1, "EXISTS page:#; TTL session:#"),
    (2, "HGET user:# name; HGETALL user:#"),
    (1, "LRANGE feed:# 0 9"),
    (1, "SISMEMBER online #; SMEMBERS tags:#"),
    (1, "ZSCORE scores #; ZRANGE scores 0 9 WITHSCORES"),
    (1, "PING"),
];

const STRUCTURES: &Mix = &[
    (4, "HSET user:# name @ city Oslo age #; HINCRBY user:# logins 1"),
    (1, "HSET index # @; HMGET index # 1; HDEL user:# city"),
    (3, "LPUSH feed:# @; LTRIM feed:# 0 49"),
    (2, "RPUSH work @ @ @; LPOP work; BRPOP work 1; LLEN work"),
    (2, "SADD tags:# red # green; SREM tags:# red; SADD online #; SPOP tags:#"),
    (3, "ZINCRBY scores 1.5 #; ZRANK scores #; ZRANGEBYSCORE scores 2 50 LIMIT 0 5"),
    (1, "ZADD due:# # @; BZPOPMIN due:# 0.01"),
    (2, "XADD log MAXLEN ~ 500 * text @; XREVRANGE log + - COUNT 3; XREAD COUNT 3 STREAMS log 0"),
    (2, "MULTI; INCRBY quota:# 3; EXPIRE quota:# 5; EXEC"),
    (1, "SET mutex:# @ NX EX 2; UNLINK mutex:#"),
    (1, "MSET page:# @ title:# @; APPEND title:# @; SETEX session:# 4 @"),
    (1, "PFADD visitors #; SETBIT seen # 1"),
    (1, "SETBIT year 500000 1; BITCOUNT year; SETBIT day 9000 1; BITOP NOT away day"),
    (1, "BITOP AND both day away; BITOP OR any day away; BITOP XOR one day away"),
    (1, "PUBLISH news @"),
    (1, "SCAN 0 MATCH user:* COUNT 20"),
];

const EVENTUAL: &Mix =
    &[(3, "SET page:# @; GET page:#"), (1, "INCR visits:#"), (1, "SADD cart:# #; SMEMBERS cart:#")];

const RATE_LIMIT: &str = "
    local used = redis.call('INCR', KEYS[1])
    if used == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
    return used";

/// Takes a job through the states of a queue.
const JOB: &str = "
    local id = redis.call('INCR', KEYS[1])
    local job = 'job:' .. id
    local options = cmsgpack.unpack(cmsgpack.pack({ attempts = 3, name = 'mail', tags = { 'a', 'b' } }))
    redis.call('HMSET', job, 'data', ARGV[1], 'options', cjson.encode(options))
    redis.call('HSET', job, 'kind', job:match('^(%a+):'), 'lane', bit.band(id, 7))
    redis.call('LPUSH', 'waiting', id)
    redis.call('RPOPLPUSH', 'waiting', 'active')
    redis.call('SET', job .. ':owner', id, 'PX', 5000)
    redis.call('XADD', 'events', 'MAXLEN', '~', 200, '*', 'job', id, 'state', 'active')
    local fields = redis.call('HGETALL', job)
    if redis.call('EXISTS', job) == 1 and redis.call('HEXISTS', job, 'failed') == 0 then
        redis.call('HINCRBY', job, 'left', cjson.decode(redis.call('HGET', job, 'options')).attempts - 1)
    end
    redis.call('LREM', 'active', -1, id)
    redis.call('ZADD', 'done', tonumber(redis.call('GET', job .. ':owner')), id)
    if redis.call('ZCARD', 'done') > 200 then redis.call('ZPOPMIN', 'done') end
    redis.call('DEL', job, job .. ':owner')
    return { id, fields }";

const PIPELINE_MAX: usize = 24;

/// One command at a time.
pub fn strings(server: SocketAddr) -> anyhow::Result<Operation> {
    mixed(server, STRINGS, || 1)
}

pub fn pipelines(server: SocketAddr) -> anyhow::Result<Operation> {
    mixed(server, STRINGS, pipeline_depth)
}

pub fn reads(server: SocketAddr) -> anyhow::Result<Operation> {
    mixed(server, READS, pipeline_depth)
}

pub fn structures(server: SocketAddr) -> anyhow::Result<Operation> {
    mixed(server, STRUCTURES, || random_range(1..4))
}

/// For a keyspace of the model `eventual`.
pub fn eventual(server: SocketAddr) -> anyhow::Result<Operation> {
    mixed(server, EVENTUAL, || 1)
}

/// Writes and reads one slot of a sharded keyspace, and tries another slot whenever the member redirects it.
pub fn shards(server: SocketAddr) -> anyhow::Result<Operation> {
    let (mut connection, mut tag) = (Connection::to(server)?, rand::random::<u16>());
    Ok(Box::new(move || {
        let key = format!("{{{tag}}}:{}", key_number());
        let value = value();
        connection.send([if rand::random() { vec!["SET", &key, &value] } else { vec!["GET", &key] }])?;
        match connection.read()? {
            Reply::Error(error) if error.starts_with("MOVED ") => tag = rand::random(),
            Reply::Error(error) => bail!(error),
            _ => {}
        }
        Ok(())
    }))
}

pub fn scripts(server: SocketAddr) -> anyhow::Result<Operation> {
    let mut connection = Connection::to(server)?;
    connection.send([vec!["SCRIPT", "LOAD", JOB]])?;
    let job = connection.read_text()?;
    Ok(Box::new(move || {
        connection.call(&format!("EVALSHA {job} 1 jobs {}", value()))?;
        let keys: Vec<String> = (0..pipeline_depth()).map(|_| format!("rate:{}", key_number())).collect();
        connection.send(keys.iter().map(|key| vec!["EVAL", RATE_LIMIT, "1", key, "2000"]))?;
        keys.iter().try_for_each(|_| connection.read_text().map(drop))
    }))
}

fn mixed(server: SocketAddr, mix: &'static Mix, depth: fn() -> usize) -> anyhow::Result<Operation> {
    let mut connection = Connection::to(server)?;
    Ok(Box::new(move || {
        let &(_, template) = mix.choose_weighted(&mut rand::rng(), |(weight, _)| *weight)?;
        let value = value();
        let fill = |_| template.replace('#', &key_number().to_string());
        let filled: Vec<String> = (0..depth()).map(fill).collect();
        let lines: Vec<&str> = filled.iter().flat_map(|it| it.split("; ")).collect();
        let argument = |word| if word == "@" { value.as_str() } else { word };
        connection.send(lines.iter().map(|line| line.split(' ').map(argument).collect()))?;
        lines.iter().try_for_each(|_| connection.read_text().map(drop)).context(template)
    }))
}

fn pipeline_depth() -> usize {
    if rand::random() { 1 } else { random_range(2..=PIPELINE_MAX) }
}
