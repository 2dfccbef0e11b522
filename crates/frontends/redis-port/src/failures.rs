//! Which error replies are failures, for the member's health.

use redis_machine::Spec;
use serving::failures::Reason;

pub(crate) const NOT_SERVED: Reason =
    Reason::outage("LOADING: the keyspace is starting, has no quorum, or does not exist");
pub(crate) const IN_DOUBT: Reason = Reason::outage("the outcome was unknown, so the connection was closed");
pub(crate) const FELL_BEHIND: Reason =
    Reason::rejection("the client fell behind, and was disconnected", "let it read faster, or publish less");

/// Each `error` is the start of a reply, and the first that matches counts.
const REASONS: [Reason; 23] = [
    // An eventual keyspace has no `maxmemory`, and never evicts.
    Reason::failure("OOM most members hold more", "delete keys, add members, or raise the keyspace's quota"),
    Reason::failure(
        "OOM",
        "delete keys, raise maxmemory or the quota, or set a maxmemory-policy that evicts",
    ),
    Reason::outage("CLUSTERDOWN"),
    Reason::outage("BUSY"),
    Reason::outage("LOADING"),
    Reason::outage("TIMEOUT"),
    Reason::outage("TRYAGAIN").usual_below(50),
    Reason::failure("NOREPLICAS", "see min-replicas-to-write, and the keyspace's followers"),
    Reason::rejection(
        "READONLY",
        "this is a mirror, or was replaced: send these clients to the cluster that takes writes",
    ),
    Reason::rejection(
        "WRONGTYPE",
        "a key holds another type than the application expects: look for a second writer",
    ),
    Reason::rejection(
        "CROSSSLOT",
        "the keyspace has several shards: give the keys of one command the same {hash tag}",
    ),
    Reason::rejection(
        "NOGROUP",
        "a stream or its consumer group was deleted: create it again with XGROUP CREATE",
    ),
    Reason::rejection("NOSCRIPT", "the scripts were flushed, and a client does not load them again")
        .usual_below(75),
    Reason::rejection("ERR Function not found", "load the library again with FUNCTION LOAD"),
    Reason::rejection(
        "ERR unknown command",
        "the application needs a command or a module that this port lacks; the member's log names it",
    )
    .usual_below(5),
    Reason::rejection(
        "ERR Protocol error",
        "look for a client with the wrong port, or with TLS on a plain port",
    ),
    Reason::rejection(
        "ERR the command exceeds",
        "split the command, or raise the limit that the error names",
    ),
    Reason::mistake("ERR the reply exceeds the size limit"),
    Reason::mistake("ERR SELECT is not allowed in cluster mode"),
    Reason::mistake("ERR DB index is out of range"),
    Reason::mistake("ERR value is not an integer"),
    Reason::mistake("ERR wrong number of arguments"),
    Reason::mistake("ERR"),
];

/// A miss, and what libraries get when they try a newer server's features.
const ORDINARY: [&str; 2] = ["ERR no such key", "ERR unknown subcommand"];

/// `None` for an ordinary answer, such as `MOVED` or a script's own code. Refused logins and rights are counted by their codes.
pub(crate) fn reason(spec: Option<&Spec>, reply: &[u8]) -> Option<Reason> {
    let begins_with = |words: &str| {
        reply
            .strip_prefix(words.as_bytes())
            .is_some_and(|rest| !rest.first().is_some_and(u8::is_ascii_alphanumeric))
    };
    // Libraries and exporters find out with these what kind of server they have.
    let is_probe = spec.is_some_and(|spec| {
        matches!(spec.group, "connection" | "server" | "cluster" | "sentinel")
            && !matches!(spec.name, "select" | "auth")
    });
    if is_probe || ORDINARY.into_iter().any(begins_with) {
        return None;
    }
    REASONS.iter().find(|reason| begins_with(reason.error)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirections_misses_and_probes_are_no_failures() {
        for (command, reply, expected) in [
            ("get", "MOVED 1 a:1", None),
            ("get", "WRONGTYPE Operation", Some("WRONGTYPE")),
            ("rename", "ERR no such key\r\n", None),
            ("xgroup", "BUSYGROUP Consumer Group name already exists", None),
            ("cluster", "ERR This instance has cluster support disabled", None),
            ("select", "ERR DB index is out of range\r\n", Some("ERR DB index is out of range")),
            ("eval", "ERR user_script:1: secret", Some("ERR")),
        ] {
            let spec = redis_machine::table().specs().iter().find(|spec| spec.name == command);
            assert_eq!(reason(spec, reply.as_bytes()).map(|reason| reason.error), expected, "{reply}");
        }
    }
}
