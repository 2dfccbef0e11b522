//! A message as a textbook writes it, such as `Accept(ballot 2, slot 4 = eggs)`.
//!
//! A trace has consensus messages in Rust's debug format, with encoded entries. Their values are read from the sender's log.

use std::ops::RangeInclusive;

use event_schema::{Event, Kind, Value};

use super::log::Log;
use super::run::{Run, field};

struct Message<'a> {
    run: &'a Run,
    event: &'a Event,
    content: &'a str,
}

/// `None` for a consensus message that no guide shows.
pub fn describe(run: &Run, event: &Event) -> Option<String> {
    let Value::Text(content) = field(event, "text") else { return Some(plain(event)) };
    let message = Message { run, event, content };
    let (name, arguments) = match &*event.name {
        "Common" => message.of_replication()?,
        "Message" => message.of_pbft()?,
        name => (name, message.of_election(name)?),
    };
    Some(format!("{}({arguments})", run.terms.message(name)))
}

fn plain(event: &Event) -> String {
    match (event.body.field("keys"), event.body.field("accepted")) {
        (Some(keys), _) => format!("{} {keys}", event.name),
        (_, Some(Value::Null)) => format!("{}(has seen no PreCommit)", event.name),
        (_, Some(outcome)) => format!("{}(has seen Pre{outcome})", event.name),
        (None, None) => event.name.to_string(),
    }
}

impl<'a> Message<'a> {
    fn of_replication(&self) -> Option<(&'a str, String)> {
        let name = self.word_after("(")?;
        let epoch = self.epoch("epoch")?;
        Some(match name {
            "Append" => {
                let previous = self.number("prev")?;
                let start = self.number("start")?;
                let is_synchronising = previous < start || (previous == start && self.entry_count() == 0);
                let own_name = self.run.terms.synchronising.as_deref().filter(|_| is_synchronising);
                (own_name.unwrap_or(name), format!("{epoch}, {}", self.entries()?))
            }
            "Appended" => (name, format!("{epoch}, slot {}", self.number("matched")?)),
            "Rejected" if self.number("hint")? < self.number("prev")? => {
                (name, format!("my log ends at slot {}", self.number("hint")?))
            }
            "Rejected" => {
                (name, format!("my slot {} is of {}", self.number("hint")?, self.epoch("hint_epoch")?))
            }
            "HeartbeatAck" => {
                ("Rejected", format!("I have promised {epoch} to n{}", self.preferred_proposer()?))
            }
            "Commit" => (name, format!("slot {}", self.number("commit")?)),
            _ => return None,
        })
    }

    fn of_election(&self, name: &str) -> Option<String> {
        let pre = if self.content.contains("pre: true") { "pre-vote for " } else { "" };
        Some(match name {
            "RequestVote" if !pre.is_empty() => format!("{pre}{}", self.epoch("term")?),
            "RequestVote" => {
                format!(
                    "{}, my last entry: {}, slot {}",
                    self.epoch("term")?,
                    self.epoch("last_term")?,
                    self.number("last")?
                )
            }
            "Vote" if self.run.protocol == "zab" => {
                format!("vote for {}, {}", self.word_after("choice: Some(")?, self.zxid()?)
            }
            "Vote" => {
                let answer = match (self.word_after("granted: ")?, self.newer_entry()) {
                    ("true", _) => "yes".to_owned(),
                    (_, Some(entry)) => format!("no: my last entry is newer, {entry}"),
                    (_, None) => "no".to_owned(),
                };
                format!("{pre}{}, {answer}", self.epoch("term")?)
            }
            "Prepare" => self.epoch("ballot")?,
            "Promise" => format!("{}, accepted {}", self.epoch("ballot")?, self.accepted()?),
            "NewEpoch" => self.epoch("epoch")?,
            "AckEpoch" => format!("{}, {}", self.epoch("epoch")?, self.zxid()?),
            "StartViewChange" => self.epoch("view")?,
            "DoViewChange" => {
                format!("{}, my log ends at slot {}", self.epoch("view")?, self.number("last")?)
            }
            "GetState" => format!("after slot {}", self.number("after")?),
            "NewState" => self.entries()?,
            _ => return None,
        })
    }

    /// Of several votes in one message, only the first.
    fn of_pbft(&self) -> Option<(&'a str, String)> {
        let name = self.word_after("body: Votes([(").or_else(|| self.word_after("body: "))?;
        let view = self.number("view")?;
        match name {
            "PrePrepare" | "Prepare" | "Commit" => {
                let slot = self.number("slot")?;
                Some((name, format!("view {view}, {}", self.values(slot..=slot)?)))
            }
            "ViewChange" | "NewView" => Some((name, format!("view {view}"))),
            _ => None,
        }
    }

    /// The message on whose arrival this one was sent.
    fn question(&self) -> Option<Message<'a>> {
        let events = &self.run.events;
        let arrival =
            events.iter().find(|event| Some(event.id) == self.event.cause && event.kind == Kind::Deliver)?;
        let event =
            events.iter().find(|event| event.message == arrival.message && event.kind == Kind::Send)?;
        let Value::Text(content) = field(event, "text") else { return None };
        Some(Message { run: self.run, event, content })
    }

    /// The voter's last entry, if it is newer than the candidate's.
    fn newer_entry(&self) -> Option<String> {
        let request = self.question()?;
        let log = Log::of(self.run, self.event.node?, self.event.at)?;
        let (slot, entry) = log.entries.last_key_value()?;
        let is_newer = (entry.epoch, *slot) > (request.number("last_term")?, request.number("last")?);
        is_newer.then(|| format!("{}, slot {slot}", self.run.terms.epoch(entry.epoch)))
    }

    /// An acceptor refuses a ballot by answering with its own, such as `e2.3`, whose second number is the proposer.
    fn preferred_proposer(&self) -> Option<&'a str> {
        let ballot = self.content.split_once(" epoch: ")?.1.split(',').next()?;
        let is_refusal = !self.question()?.content.contains(&format!(": {ballot},"));
        ballot.split_once('.').map(|(_, proposer)| proposer).filter(|_| is_refusal)
    }

    fn accepted(&self) -> Option<String> {
        if self.entry_count() == 0 {
            return Some("nothing yet".to_owned());
        }
        let values = self.values(self.number("first")?..=self.number("last")?)?;
        Some(format!("in {}: {values}", self.epoch("epoch")?))
    }

    fn entries(&self) -> Option<String> {
        let previous = self.number("prev")?;
        match self.entry_count() {
            0 => Some(format!("my log ends at slot {previous}")),
            count => self.values(previous + 1..=previous + count),
        }
    }

    fn entry_count(&self) -> u64 {
        self.content.matches("Record {").count() as u64
    }

    fn values(&self, slots: RangeInclusive<u64>) -> Option<String> {
        let log = Log::of(self.run, self.event.node?, self.event.at)?;
        let values = slots.map(|slot| Some(format!("slot {slot} = {}", log.entries.get(&slot)?.value)));
        Some(values.collect::<Option<Vec<_>>>()?.join(", "))
    }

    fn zxid(&self) -> Option<String> {
        Some(format!("my last zxid is {}:{}", self.number("Zxid { epoch")?, self.number("slot")?))
    }

    fn epoch(&self, name: &str) -> Option<String> {
        Some(self.run.terms.epoch(self.number(name)?))
    }

    /// The first field of this name. Slots are written as `#4`, and epochs as `e2` or `e2.1`.
    fn number(&self, name: &str) -> Option<u64> {
        self.word_after(&format!(" {name}: "))?.trim_start_matches(['#', 'e']).parse().ok()
    }

    fn word_after(&self, start: &str) -> Option<&'a str> {
        self.content.split_once(start)?.1.split([' ', ',', '.', '(', ')']).next()
    }
}
