//! Counts subscribers apart by member. The log cannot: which members are up, and which are primaries, is not replicated.

use std::collections::BTreeSet;

use super::StateGuard;
use crate::args::is;
use crate::clients::Topic;
use crate::output::Output;
use crate::request::{ClientId, Commands, Origin};

impl StateGuard<'_> {
    /// The reply to `PUBSUB NUMSUB`, `SHARDNUMSUB` or `NUMPAT`, without the clients of the members in `left_out`, which names none twice.
    /// It is the same in RESP2 and RESP3.
    pub fn count_subscribers(&self, command: &Commands, left_out: &[u64]) -> Vec<u8> {
        let count = |clients: &BTreeSet<ClientId>| {
            let of_member = |&member: &u64| {
                let client =
                    |bound| ClientId { origin: Origin { member, incarnation: bound }, number: bound };
                clients.range(client(0)..=client(u64::MAX)).count()
            };
            clients.len().saturating_sub(left_out.iter().map(of_member).sum())
        };
        let mut args = Vec::new();
        command.cursor().read(&mut args);
        let mut out = Output::new(false);
        match &args[..] {
            [_, subcommand, channels @ ..] if !is(subcommand, "numpat") => {
                let topic = if is(subcommand, "numsub") { Topic::Channel } else { Topic::ShardChannel };
                out.array(channels.len() * 2);
                for channel in channels {
                    out.bulk(channel);
                    out.count(self.0.clients.subscribers(topic).get(*channel).map_or(0, count));
                }
            }
            _ => {
                let patterns = self.0.clients.subscribers(Topic::Pattern).values();
                out.count(patterns.filter(|clients| count(clients) > 0).count());
            }
        }
        out.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reader;

    #[test]
    fn the_clients_of_a_member_are_left_out_whichever_run_they_belong_to() {
        let reader = Reader::default();
        for (member, incarnation, topic, name) in [
            (1, 5, Topic::Channel, "room"),
            (2, 5, Topic::Channel, "room"),
            (2, 6, Topic::Channel, "room"),
            (3, 5, Topic::ShardChannel, "room"),
            (2, 5, Topic::Pattern, "r*"),
        ] {
            let client = ClientId { origin: Origin { member, incarnation }, number: 1 };
            reader.write().clients.subscribe(client, topic, name.into());
        }
        let count = |line: &str, left_out: &[u64]| {
            let mut command = Commands::default();
            command.push(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
            String::from_utf8(reader.lock().count_subscribers(&command, left_out))
                .unwrap()
                .replace("\r\n", " ")
        };
        assert_eq!(count("pubsub numsub room hall", &[]), "*4 $4 room :3 $4 hall :0 ");
        assert_eq!(count("pubsub NUMSUB room", &[2, 3]), "*2 $4 room :1 ");
        assert_eq!(count("pubsub shardnumsub room", &[2]), "*2 $4 room :1 ");
        assert_eq!(count("pubsub numpat", &[1]), ":1 ");
        assert_eq!(count("pubsub numpat", &[2]), ":0 ");
    }
}
