//! Workers poll a queue that is mostly empty, and try a lock that is often taken. What they are told must be linearizable, although most of
//! it never enters the log.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};
use checker::{Explanation, Model, ModelOp, STEPS_DEFAULT, check_model};
use cluster::redis::Connection;
use event_schema::OpId;
use types::sync::lock;

use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(60);

const POP_SCRIPT: &str = "return redis.call('rpop', KEYS[1])";

/// Two poppers to one pusher keep the queue empty.
const CLIENTS: [&[Form]; 5] = [
    &[Form::Push, Form::Length],
    &[Form::Pop, Form::PopInTransaction],
    &[Form::PopInScript, Form::Pop],
    &[Form::Acquire, Form::Acquire, Form::Release],
    &[Form::Release, Form::Acquire],
];

/// The workload, in the keyspace with this name.
pub struct Polls(pub &'static str);

/// How a client asks.
#[derive(Clone, Copy, Debug)]
enum Form {
    Push,
    Pop,
    PopInTransaction,
    PopInScript,
    Length,
    Acquire,
    Release,
}

/// What it means. All jobs are alike, so the queue is a count, and the lock is a count of at most one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Push,
    Pop,
    Length,
    Acquire,
    Release,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    kind: Kind,
    sent: u64,
    /// When, and with which number. `None` if the outcome is unknown.
    answered: Option<(u64, u64)>,
}

/// What the clients saw.
#[derive(Default)]
pub struct History {
    /// Orders all sends and answers.
    clock: AtomicU64,
    calls: Mutex<Vec<Call>>,
}

impl Form {
    fn kind(self) -> Kind {
        match self {
            Form::Push => Kind::Push,
            Form::Pop | Form::PopInTransaction | Form::PopInScript => Kind::Pop,
            Form::Length => Kind::Length,
            Form::Acquire => Kind::Acquire,
            Form::Release => Kind::Release,
        }
    }

    /// The queue's length, or 1 if a pop, an acquisition or a release has succeeded.
    fn run(self, connection: &mut Connection) -> anyhow::Result<u64> {
        Ok(match self {
            Form::Push => connection.call("lpush queue job")?.parse()?,
            Form::Pop => (connection.call("rpop queue")? == "job").into(),
            Form::PopInTransaction => {
                let reply = in_transaction(connection, "rpop queue")?;
                (reply == "job").into()
            }
            Form::PopInScript => {
                connection.send([vec!["eval", POP_SCRIPT, "1", "queue"]])?;
                (connection.read_text()? == "job").into()
            }
            Form::Length => in_transaction(connection, "llen queue")?.parse()?,
            Form::Acquire => (connection.call("set lock taken nx")? == "OK").into(),
            Form::Release => connection.call("del lock")?.parse()?,
        })
    }
}

/// The reply to one command between `MULTI` and `EXEC`.
fn in_transaction(connection: &mut Connection, command: &str) -> anyhow::Result<String> {
    connection.send_lines(&["multi", command, "exec"])?;
    connection.read_text()?;
    connection.read_text()?;
    connection.read_text()
}

impl Kind {
    fn key(self) -> usize {
        usize::from(matches!(self, Kind::Acquire | Kind::Release))
    }

    /// The count afterwards, and the answer.
    fn apply(self, count: u64) -> (u64, u64) {
        match self {
            Kind::Push => (count + 1, count + 1),
            Kind::Pop | Kind::Release => (count.saturating_sub(1), count.min(1)),
            Kind::Length => (count, count),
            Kind::Acquire => (1, 1 - count),
        }
    }
}

impl Call {
    fn changed_nothing(&self) -> bool {
        self.answered.is_some_and(|(_, answer)| self.kind == Kind::Length || answer == 0)
    }
}

impl History {
    fn call(&self, form: Form, connection: &mut Connection) -> anyhow::Result<()> {
        let sent = self.clock.fetch_add(1, Ordering::SeqCst);
        let result = form.run(connection);
        let answered =
            result.as_ref().ok().map(|answer| (self.clock.fetch_add(1, Ordering::SeqCst), *answer));
        lock(&self.calls).push(Call { kind: form.kind(), sent, answered });
        result.map(drop)
    }
}

impl Workload for Polls {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let history = History::default();
        std::thread::scope(|scope| {
            for forms in CLIENTS {
                let history = &history;
                scope.spawn(move || {
                    let mut count = 0;
                    cluster.client(self.0, PAUSE, net::redis, |connection| {
                        count += 1;
                        history.call(forms[count % forms.len()], connection)
                    })
                });
            }
        });
        cluster.read_everywhere(self.0, |member| history.call(Form::Length, &mut net::redis(member)?))?;
        Ok(history)
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let mut calls = lock(&history.calls).clone();
        calls.sort_by_key(|call| call.sent);
        let unchanged = calls.iter().filter(|call| call.changed_nothing()).count();
        ensure!(unchanged > 0, "every request changed something");
        let verdict = check_model(Counts { calls: &calls, counts: [0; 2], undo: Vec::new() }, STEPS_DEFAULT);
        if !verdict.holds() {
            bail!("the polls are not linearizable: {verdict}");
        }
        Ok(format!("{} calls are linearizable, of which {unchanged} changed nothing", calls.len()))
    }
}

/// The queue's length and the lock, for the search.
struct Counts<'a> {
    /// In the order in which they were sent.
    calls: &'a [Call],
    counts: [u64; 2],
    undo: Vec<[u64; 2]>,
}

impl Model for Counts<'_> {
    fn operations(&self) -> Vec<ModelOp> {
        let mut operations = Vec::new();
        for (index, call) in self.calls.iter().enumerate() {
            let mut operation = ModelOp::new(call.sent, call.answered.map(|(at, _)| at));
            operation.is_read = call.changed_nothing();
            if call.answered.is_none() {
                let is_alike = |earlier: &Call| earlier.kind == call.kind && earlier.answered.is_none();
                operation.after = self.calls[..index].iter().rposition(is_alike);
            }
            operations.push(operation);
        }
        operations
    }

    fn key_count(&self) -> usize {
        self.counts.len()
    }

    fn keys(&self, op: usize) -> impl Iterator<Item = u32> {
        std::iter::once(self.calls[op].kind.key() as u32)
    }

    fn key_name(&self, key: u32) -> String {
        ["queue", "lock"][key as usize].to_owned()
    }

    fn apply(&mut self, op: usize, _: u8) -> bool {
        let Call { kind, answered, .. } = self.calls[op];
        let before = self.counts[kind.key()];
        let (after, answer) = kind.apply(before);
        // An unanswered call that changes nothing may as well never have run.
        let fits = answered.map_or(after != before, |(_, seen)| seen == answer);
        if fits {
            self.undo.push(self.counts);
            self.counts[kind.key()] = after;
        }
        fits
    }

    fn undo(&mut self) {
        self.counts = self.undo.pop().unwrap_or(self.counts);
    }

    fn digest(&self) -> u128 {
        (u128::from(self.counts[0]) << 64) | u128::from(self.counts[1])
    }

    fn explain(&mut self, stuck: usize, _: &[usize], _: impl Iterator<Item = usize>) -> Explanation {
        let call = self.calls[stuck];
        let (_, answer) = call.kind.apply(self.counts[call.kind.key()]);
        Explanation {
            expected: format!("the answer {answer}"),
            found: format!("{call:?}"),
            ops: vec![OpId(stuck as _)],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_pop_after_a_push_is_rejected_unless_another_pop_may_have_taken_the_job() {
        let answered = |kind, sent, answer| Call { kind, sent, answered: Some((sent + 1, answer)) };
        let holds = |calls: &[Call]| {
            Polls::check(&History { calls: Mutex::new(calls.to_vec()), ..History::default() }).is_ok()
        };
        let push = answered(Kind::Push, 2, 1);

        assert!(holds(&[answered(Kind::Pop, 0, 0), push]));
        assert!(!holds(&[push, answered(Kind::Pop, 4, 0)]));
        assert!(holds(&[push, answered(Kind::Pop, 4, 0), Call { kind: Kind::Pop, sent: 0, answered: None }]));
        assert!(!holds(&[
            answered(Kind::Acquire, 0, 1),
            answered(Kind::Release, 2, 1),
            answered(Kind::Acquire, 4, 0)
        ]));
    }
}
