//! Concurrent transactions append to lists in two keyspaces, and the cycle checker judges what they saw.

use checker::cycles::{self, Ended, Transaction, Transactions};
use checker::{ClientId, Verdict, check_cycles};
use event_schema::OpId;
use types::{Rng, Time};

use super::*;

pub(super) const MODES: [Concurrency; 3] =
    [Concurrency::Optimistic, Concurrency::Pessimistic, Concurrency::Timestamp];

const CLIENTS: u64 = 6;
const TRANSACTIONS_PER_CLIENT: usize = 30;
const KEYS: u64 = 6;

#[sim_test::test]
async fn histories_of_each_mode_and_of_all_together_are_strictly_serializable() {
    for modes in MODES.chunks(1).chain([&MODES[..]]) {
        let history = Run::start(false).await.history(modes).await;
        assert_eq!(check_cycles(&history), Verdict::Holds, "{modes:?}");
        let committed =
            history.list.iter().filter(|transaction| transaction.ended == Ended::Committed).count();
        assert!(committed > TRANSACTIONS_PER_CLIENT / 2, "{modes:?}: {committed} committed");
        assert!(committed < history.list.len(), "{modes:?}: nothing conflicted");
    }
}

#[sim_test::test]
async fn the_checker_catches_a_participant_that_forgets_its_reads() {
    for modes in MODES.chunks(1) {
        let verdict = check_cycles(&Run::start(true).await.history(modes).await);
        assert!(matches!(verdict, Verdict::Violated(_)), "{modes:?}: {verdict:?}");
    }
}

struct Run {
    _cluster: TestCluster,
    keyspaces: Keyspaces,
    forgets_reads: bool,
    /// A logical clock, which also gives unique values.
    clock: AtomicU64,
}

impl Run {
    async fn start(forgets_reads: bool) -> Run {
        let (_cluster, keyspaces) = start().await;
        Run { _cluster, keyspaces, forgets_reads, clock: AtomicU64::new(1) }
    }

    async fn history(&self, modes: &[Concurrency]) -> Transactions {
        let lists = join_all((0..CLIENTS).map(|client| self.client(client, modes))).await;
        Transactions { list: lists.concat(), ..Transactions::default() }
    }

    async fn client(&self, client: u64, modes: &[Concurrency]) -> Vec<Transaction> {
        let mut rng = Rng::keyed(47, &[client]);
        let mut list = Vec::new();
        for _ in 0..TRANSACTIONS_PER_CLIENT {
            let invoked = self.tick();
            let mut driven = Driven::begin(&self.keyspaces, *rng.pick(modes).unwrap());
            let mut actions = Vec::new();
            let result = match self.execute(&mut driven, &mut rng, &mut actions).await {
                Ok(()) => driven.commit().await,
                Err(error) => Err(error),
            };
            let ended = match result {
                Ok(()) => Ended::Committed,
                Err(BranchError { kind: ErrorKind::Conflict, .. }) => Ended::Aborted,
                Err(error) => panic!("{error}"),
            };
            let (id, process, returned) = (OpId(invoked), ClientId(client), Some(Time(self.tick())));
            list.push(Transaction { id, process, invoked: Time(invoked), returned, ended, actions });
        }
        list
    }

    /// Reads three lists, and appends to some of them.
    async fn execute(
        &self,
        driven: &mut Driven,
        rng: &mut Rng,
        actions: &mut Vec<cycles::Action>,
    ) -> Result<(), BranchError> {
        for _ in 0..3 {
            let key = rng.below(KEYS);
            let (keyspace, name) = (if key.is_multiple_of(2) { DEFAULT } else { OTHER }, key.to_string());
            let list = driven.get(keyspace, &name).await?.unwrap_or_default();
            let values = list.split_whitespace().map(|value| value.parse().unwrap()).collect();
            actions.push(cycles::Action::ReadList { key, values });
            if self.forgets_reads {
                driven.branches.values_mut().for_each(KeyspaceBranch::forget_reads);
            }
            if rng.below(3) == 0 {
                let value = self.tick();
                driven.put(keyspace, &name, &format!("{list} {value}")).await?;
                actions.push(cycles::Action::Append { key, value });
            }
        }
        Ok(())
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }
}
