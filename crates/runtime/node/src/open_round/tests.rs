//! Tests the open round against cores that only collect their writes.

use trace_spans::WriteTiming;
use types::Wire;

use super::*;
use crate::inputs::ClientInput;
use crate::toy::{Append, Toy};

/// More than any round waits.
const LONG: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Core {
    rounds: Mutex<Vec<(ClosedRound, Vec<RoundWrite>)>>,
    rejects: Option<Rejected>,
}

impl Dispatch for Core {
    fn dispatch(&self) {}
}

impl ClientPort for Core {
    fn offer(&self, _: ClientInput) -> Result<bool, Rejected> {
        unreachable!("writes come in rounds")
    }

    fn offer_round(&self, round: ClosedRound, writes: &mut Vec<RoundWrite>) -> Result<bool, Rejected> {
        self.rejects.map_or(Ok(()), Err)?;
        lock(&self.rounds).push((round, std::mem::take(writes)));
        Ok(true)
    }
}

impl Core {
    /// The commands of each round that it has not answered.
    fn bodies(&self) -> Vec<Vec<Bytes>> {
        let bodies = |writes: &[RoundWrite]| Vec::from_iter(writes.iter().map(|write| write.body.clone()));
        lock(&self.rounds).iter().map(|(_, writes)| bodies(writes)).collect()
    }

    fn answer(&self, next: &Arc<OpenRound>) {
        let rounds = std::mem::take(&mut *lock(&self.rounds));
        for (round, writes) in rounds {
            for mut write in writes {
                write.depart(round, next);
                write.recipient.send(Err(ProposeError::Unknown));
            }
        }
        next.poll();
    }
}

#[sim_test::test]
async fn the_writes_for_all_shards_leave_together_and_in_order_once_the_last_round_is_answered() {
    let (round, first, second) = (open_round(), Arc::<Core>::default(), Arc::<Core>::default());
    append(&round, &first, "alone");
    round.dispatch();
    for (core, body) in [(&first, "a"), (&second, "b"), (&first, "c")] {
        append(&round, core, body);
    }
    assert_eq!(first.bodies(), [["alone"]]);
    assert!(second.bodies().is_empty());

    first.answer(&round);
    assert_eq!(first.bodies(), [["a", "c"]]);
    assert_eq!(second.bodies(), [["b"]]);
}

/// `WaitingRoundIsWatched`.
#[sim_test::test]
async fn a_shard_that_answers_nothing_holds_up_no_other() {
    let (round, hung, other) = (open_round(), Arc::<Core>::default(), Arc::<Core>::default());
    for count in 1..=3 {
        append(&round, &hung, "never answered");
        round.dispatch();
        append(&round, &other, "next");
        tokio::time::sleep(LONG).await;
        assert_eq!((hung.bodies().len(), other.bodies().len()), (count, count));
    }
}

#[sim_test::test]
async fn a_stop_takes_the_writes_that_wait() {
    let (round, core) = (open_round(), Arc::<Core>::default());
    append(&round, &core, "in flight");
    round.dispatch();
    append(&round, &core, "waits");
    round.close_now();
    assert_eq!(core.bodies(), [["in flight"], ["waits"]]);
}

#[sim_test::test]
async fn the_clients_of_a_core_that_takes_no_writes_are_told_why() {
    for (rejected, error) in [(Rejected::Full, ProposeError::Busy), (Rejected::Closed, ProposeError::Stopped)]
    {
        let core = Arc::new(Core { rejects: Some(rejected), ..Core::default() });
        assert_eq!(append(&open_round(), &core, "write").await.unwrap().err(), Some(error));
    }
}

/// Takes the letters of up to two clients.
struct Letters(Append, Arc<Mutex<Vec<ProposeError>>>);

impl SharedCommand for Letters {
    type Machine = Toy;

    fn command(&self) -> &Append {
        &self.0
    }

    fn clients(&self) -> Merged {
        Merged { requests: self.0.len(), ..Merged::single() }
    }

    fn answer(
        self,
        outcome: Result<(<Toy as state_machine::StateMachine>::Reply, WriteTiming), ProposeError>,
    ) {
        lock(&self.1).extend(outcome.err());
    }
}

#[sim_test::test]
async fn requests_share_a_command_while_it_has_room_and_their_round_ends_with_its_answer() {
    let (round, core, answers) = (open_round(), Arc::<Core>::default(), Arc::<Mutex<Vec<_>>>::default());
    let port: Arc<dyn ClientPort> = core.clone();
    let join = |letter: u8| {
        let append = |Letters(letters, _): &mut Letters| {
            let seat = (letters.len() < 2).then_some(letters.len())?;
            *letters = [&letters[..], &[letter]].concat().into();
            Some(seat)
        };
        round.join(&port, 1, LONG, append, || (Letters(vec![letter].into(), answers.clone()), 0))
    };
    assert_eq!(b"abc".map(join), [0, 1, 0]);
    round.dispatch();
    assert_eq!(join(b'd'), 0, "a closed round takes no more");

    let (closed, writes) = lock(&core.rounds).remove(0);
    for (mut write, letters) in writes.into_iter().zip(["ab", "c"]) {
        round.poll();
        assert!(core.bodies().is_empty(), "the round has an unanswered command");
        write.depart(closed, &round);
        assert_eq!((&write.body, write.requests()), (&Append::from(letters).to_bytes(), letters.len()));
        write.recipient.send(Err(ProposeError::Busy));
    }
    round.poll();
    assert_eq!(*lock(&answers), [ProposeError::Busy; 2]);
    assert_eq!(core.bodies().len(), 1);
}

fn open_round() -> Arc<OpenRound> {
    OpenRound::new(Arc::new(Scheduler::start(4).unwrap()))
}

fn append(
    round: &Arc<OpenRound>,
    core: &Arc<Core>,
    body: &'static str,
) -> oneshot::Receiver<Result<Applied, ProposeError>> {
    let (reply, answer) = oneshot::channel();
    let port: Arc<dyn ClientPort> = core.clone();
    round.append(
        &port,
        RoundWrite { body: body.into(), timeout: LONG, recipient: reply.into(), merged: None },
    );
    answer
}
