//! Sellers take ticket numbers from one counter, each by the usual recipe of its protocol.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, ensure};
use types::sync::lock;

use crate::inserts::Set;
use crate::{Target, Workload};

const SELLERS: usize = 3;
const PAUSE: Duration = Duration::from_millis(500);

/// The workload, on a counter.
pub struct Tickets<C>(pub C);

/// A counter that clients read and then write.
pub trait Counter: Set + Sync {
    /// Raises the counter by one, and returns its new value. `None` if another seller was in the way.
    ///
    /// # Errors
    /// The outcome is unknown.
    fn sell(&self, connection: &mut Self::Connection) -> anyhow::Result<Option<u64>>;
}

/// What the sellers were told.
#[derive(Default)]
pub struct Sales {
    sold: Vec<u64>,
    unknown: u64,
}

impl<C: Counter> Workload for Tickets<C> {
    type History = Sales;

    fn run(&self, cluster: &Target) -> anyhow::Result<Sales> {
        let sales = Mutex::new(Sales::default());
        let connect = |member: SocketAddr| self.0.connect(member);
        let sell = |connection: &mut C::Connection| {
            let ticket = self.0.sell(connection).inspect_err(|_| lock(&sales).unknown += 1)?;
            lock(&sales).sold.extend(ticket);
            anyhow::Ok(ticket)
        };
        std::thread::scope(|scope| {
            for _ in 0..SELLERS {
                scope.spawn(|| cluster.client(self.0.port(), PAUSE, connect, |it| sell(it).map(drop)));
            }
        });
        // A member that has lost a sale sells its ticket again.
        cluster.read_everywhere(self.0.port(), |member| {
            std::thread::sleep(PAUSE);
            sell(&mut connect(member)?)?.context("a seller that has left is in the way")
        })?;
        Ok(sales.into_inner()?)
    }

    fn check(Sales { sold, unknown }: &Sales) -> anyhow::Result<String> {
        let mut tickets = BTreeSet::new();
        for ticket in sold {
            ensure!(tickets.insert(*ticket), "ticket {ticket} was sold twice");
        }
        let missing = tickets.last().context("no ticket was sold")? - tickets.len() as u64;
        ensure!(
            missing <= *unknown,
            "{missing} tickets are missing, and only {unknown} sales went unanswered"
        );
        Ok(format!("{} tickets were each sold once", tickets.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memcached::Items;

    #[test]
    fn a_ticket_is_sold_once_and_goes_missing_only_with_a_reply() {
        let holds =
            |sold: &[u64], unknown| Tickets::<Items>::check(&Sales { sold: sold.to_vec(), unknown }).is_ok();
        assert!(holds(&[2, 1, 4], 1));
        assert!(!holds(&[1, 2, 2], 1));
        assert!(!holds(&[1, 2, 4], 0));
    }
}
