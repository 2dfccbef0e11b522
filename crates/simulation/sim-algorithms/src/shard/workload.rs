//! The requests that nodes send.

use redis_machine::{Batch, ClientId, Origin};
use types::Rng;

use super::queue::QUEUE;

/// The string keys whose histories are judged.
pub(super) const KEYS: u32 = 4;

/// Commands whose effect depends on time, randomness or a script. `#` stands for a number.
///
/// Only keys with a time to live may be evicted, and `maxmemory` is far above what the others take. The long lists exceed it.
const UNJUDGED: [&[&str]; 14] = [
    &["CONFIG", "SET", "maxmemory", "40000", "maxmemory-policy", "volatile-lru"],
    &["CONFIG", "SET", "maxmemory", "40000", "maxmemory-policy", "volatile-lfu"],
    &["EVAL", FILL, "1", "large#"],
    &["EVAL", FILL, "1", "larger#"],
    &["SADD", "set", "a#", "b#"],
    &["SPOP", "set"],
    &["PEXPIRE", "set", "#"],
    &["XADD", "stream", "MAXLEN", "8", "*", "field", "#"],
    &["HINCRBYFLOAT", "hash", "field", "0.#"],
    &["ZADD", "sorted", "#", "m#"],
    &["ZPOPMIN", "sorted", "2"],
    &["SET", "volatile#", "v", "PX", "#"],
    &["RANDOMKEY"],
    &[
        "EVAL",
        "return redis.call('SET', KEYS[1], math.random(1000) .. redis.call('TIME')[2])",
        "1",
        "scripted",
    ],
];

/// Stores a value that expires late, and takes much more memory than room in a checkpoint.
const FILL: &str = "redis.call('RPUSH', KEYS[1], string.byte(string.rep('x', 300), 1, -1)) return redis.call('EXPIRE', KEYS[1], 60)";

#[derive(Clone, Debug)]
pub(super) enum Call {
    /// With a time to live in milliseconds, if any.
    Set {
        key: u32,
        value: String,
        ttl_ms: Option<u64>,
    },
    /// `MSET` of two keys.
    SetBoth {
        keys: [u32; 2],
        value: String,
    },
    Append {
        key: u32,
        value: String,
    },
    /// `MGET`.
    Get {
        keys: Vec<u32>,
    },
    /// `RPUSH` to the queue.
    Push {
        value: String,
    },
    /// `BLPOP` from the queue, without a timeout.
    Pop,
    Unjudged(Vec<String>),
}

pub(super) fn key_name(key: u32) -> String {
    format!("k{key}")
}

impl Call {
    /// `number` makes the written value unique.
    pub fn draw(rng: &mut Rng, number: usize) -> Call {
        let (key, value) = (rng.below(KEYS.into()) as u32, format!("{number},"));
        // Keys come in pairs, so that the checker can judge each pair by itself.
        let keys = [key, key ^ 1];
        match rng.below(14) {
            0 => Call::Set { key, value, ttl_ms: None },
            1 | 2 => Call::Set { key, value, ttl_ms: Some(rng.between(1, 400)) },
            3 => Call::SetBoth { keys, value },
            4 => Call::Append { key, value },
            5..=7 => Call::Get { keys: vec![key] },
            8 | 9 => Call::Get { keys: keys.into() },
            10 => Call::Push { value },
            11 => Call::Pop,
            _ => {
                let template = UNJUDGED[rng.below(UNJUDGED.len() as u64) as usize];
                let number = rng.between(1, 900).to_string();
                Call::Unjudged(template.iter().map(|word| word.replace('#', &number)).collect())
            }
        }
    }

    pub fn is_read(&self) -> bool {
        matches!(self, Call::Get { .. })
    }

    /// The judged keys that it names.
    pub fn keys(&self) -> &[u32] {
        match self {
            Call::Set { key, .. } | Call::Append { key, .. } => std::slice::from_ref(key),
            Call::SetBoth { keys, .. } => keys,
            Call::Get { keys } => keys,
            Call::Push { .. } | Call::Pop | Call::Unjudged(_) => &[],
        }
    }

    pub fn words(&self) -> Vec<String> {
        match self {
            Call::Set { key, value, ttl_ms } => {
                let expiry = ttl_ms.iter().flat_map(|ms| ["PX".to_owned(), ms.to_string()]);
                ["SET".to_owned(), key_name(*key), value.clone()].into_iter().chain(expiry).collect()
            }
            Call::SetBoth { keys: [first, second], value } => {
                vec!["MSET".to_owned(), key_name(*first), value.clone(), key_name(*second), value.clone()]
            }
            Call::Append { key, value } => vec!["APPEND".to_owned(), key_name(*key), value.clone()],
            Call::Get { keys } => {
                ["MGET".to_owned()].into_iter().chain(keys.iter().copied().map(key_name)).collect()
            }
            Call::Push { value } => ["RPUSH", QUEUE, value].map(str::to_owned).into(),
            Call::Pop => ["BLPOP", QUEUE, "0"].map(str::to_owned).into(),
            Call::Unjudged(words) => words.clone(),
        }
    }

    /// The request of operation number `op`, which travels as its client's number.
    pub fn batch(&self, origin: Origin, op: usize) -> Batch {
        let client = ClientId { origin, number: op as u64 };
        let (words, mut batch) = (self.words(), Batch { client, ..Batch::default() });
        batch.commands.push(&words.iter().map(String::as_bytes).collect::<Vec<_>>());
        batch
    }
}
