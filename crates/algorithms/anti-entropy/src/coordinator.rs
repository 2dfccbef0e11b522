//! Checks clients' requests, and keeps the operations in progress with their timers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::Time;

use crate::config::{KEY_BYTES_MAX, PENDING_REQUESTS_MAX, Quorums};
use crate::count::CountReads;
use crate::journal::StoreError;
use crate::local::Local;
use crate::message::Sender;
use crate::operation::{Applied, Operation, Plan};
use crate::part::Part;
use crate::record::Record;
use crate::request::{Request, RequestError, RequestId};
use crate::update::UpdateError;

/// Operations that have replied, and only wait for the remaining replicas. Beyond this many, the oldest stops waiting.
const LINGERING_MAX: usize = 4096;

/// Operations are known by their exchange.
#[derive(Default)]
pub(crate) struct Coordinator {
    operations: BTreeMap<u64, Operation>,
    timers: BTreeSet<(Time, u64)>,
    /// The part of `timers` whose operations have replied.
    lingering: BTreeSet<(Time, u64)>,
    pub counts: CountReads,
}

impl Coordinator {
    /// How many requests have no reply yet.
    pub fn len(&self) -> usize {
        self.operations.len() - self.lingering.len() + self.counts.len()
    }

    pub fn next_timeout(&self) -> Option<Time> {
        self.timers.first().map(|(due, _)| *due).into_iter().chain(self.counts.next_timeout()).min()
    }

    /// The keys of which an operation holds values that it may still send.
    pub fn keys_with_values(&self) -> BTreeSet<&Bytes> {
        let with_values = self.operations.values().filter(|operation| operation.record.has_values());
        with_values.map(|operation| &operation.key).collect()
    }

    pub fn submit(
        &mut self,
        local: &mut Local,
        client: RequestId,
        request: Request,
    ) -> Result<(), StoreError> {
        let exchange = local.new_exchange();
        let counted_kind = request.scope.counted_kind().filter(|_| request.update.is_none());
        let plan = self.check(local, client, request);
        if let (Ok(plan), Some(kind)) = (&plan, counted_kind) {
            self.counts.start(local, client, plan.key.clone(), kind, plan.r);
            return Ok(());
        }
        match plan.and_then(|plan| Operation::start(local, exchange, plan)) {
            Ok(operation) => self.keep(exchange, operation),
            Err(error) => local.outbox.reply(client, Err(error)),
        }
        while self.lingering.len() > LINGERING_MAX
            && let Some(&(_, oldest)) = self.lingering.first()
        {
            self.step(oldest, |operation| operation.finish(local))?;
        }
        Ok(())
    }

    pub fn handle_timeout(&mut self, local: &mut Local) -> Result<(), StoreError> {
        self.counts.handle_timeout(local);
        let due: Vec<u64> =
            self.timers.range(..=(local.now.mono, u64::MAX)).map(|(_, exchange)| *exchange).collect();
        due.into_iter().try_for_each(|exchange| self.step(exchange, |operation| operation.on_due(local)))
    }

    pub fn on_fetched(&mut self, local: &mut Local, from: Sender, record: &Record) -> Result<(), StoreError> {
        local.progress.heard(from.node, local.now.mono);
        self.step(from.exchange, |operation| operation.on_fetched(local, from.node, record))
    }

    pub fn on_fetched_part(&mut self, local: &mut Local, from: Sender, part: Part) -> Result<(), StoreError> {
        local.progress.heard(from.node, local.now.mono);
        self.step(from.exchange, |operation| operation.on_fetched_part(local, from.node, part))
    }

    pub fn on_applied(
        &mut self,
        local: &mut Local,
        from: Sender,
        result: Result<Applied, UpdateError>,
    ) -> Result<(), StoreError> {
        self.step(from.exchange, |operation| operation.on_applied(local, from.node, result))
    }

    pub fn on_stored(&mut self, local: &mut Local, from: Sender, counts: bool) -> Result<(), StoreError> {
        local.progress.heard(from.node, local.now.mono);
        self.step(from.exchange, |operation| operation.on_stored(local, from.node, counts))
    }

    fn check(&self, local: &Local, client: RequestId, request: Request) -> Result<Plan, RequestError> {
        let Request { key, update, scope, r, w } = request;
        if key.len() > KEY_BYTES_MAX {
            return Err(RequestError::KeyTooLong(key.len()));
        }
        if let Some(update) = &update {
            let (size, limit) = (update.size(), update.size_max());
            if size > limit {
                return Err(RequestError::UpdateTooLarge { size, limit });
            }
            local.signer.verify(&key, update)?;
        }
        let default = local.config.quorums;
        let quorums = Quorums::new(default.n(), r.unwrap_or(default.r()), w.unwrap_or(default.w()))?;
        if self.len() >= PENDING_REQUESTS_MAX {
            return Err(RequestError::Busy);
        }
        let selection = match &update {
            Some(update) => update.selection(),
            None => scope.into_selection(),
        };
        Ok(Plan { client, key, update, selection, r: quorums.r().into(), w: quorums.w().into() })
    }

    /// Gives an operation one input, if it still exists.
    fn step(
        &mut self,
        exchange: u64,
        input: impl FnOnce(&mut Operation) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let Some(mut operation) = self.operations.remove(&exchange) else { return Ok(()) };
        self.timers.remove(&(operation.due, exchange));
        self.lingering.remove(&(operation.due, exchange));
        input(&mut operation)?;
        self.keep(exchange, operation);
        Ok(())
    }

    fn keep(&mut self, exchange: u64, operation: Operation) {
        if operation.is_done() {
            return;
        }
        self.timers.insert((operation.due, exchange));
        if operation.has_replied() {
            self.lingering.insert((operation.due, exchange));
        }
        self.operations.insert(exchange, operation);
    }
}
