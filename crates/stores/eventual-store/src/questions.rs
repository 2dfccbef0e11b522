//! What members ask each other beside the core's protocol, for listings and drains.

use std::time::Duration;

use crossbeam_channel::Sender;
use disk::StateEngine;
use rpc::{Codec, Declined, Method, Registration, Rpc};
use storage::Engine;

use crate::core_thread::Input;
use crate::error::FaultCell;
use crate::listing::Page;

/// How long an answer may take.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The page at a cursor.
pub(crate) const LIST: Question<u64, Page> =
    Question { method: Method::new("ring.list", Codec::WIRE, Codec::WIRE), answer: Respondent::list };

/// The digest of the ring that the core works with.
pub(crate) const RING_DIGEST: Question<(), u64> = Question {
    method: Method::new("ring.digest", Codec::EMPTY, Codec::WIRE),
    answer: Respondent::ring_digest,
};

pub(crate) struct Question<Q, R> {
    pub(crate) method: Method<Q, R>,
    /// Blocks.
    answer: fn(&Respondent, Q) -> Result<R, Declined>,
}

/// Answers questions from this member's replica.
#[derive(Clone)]
pub(crate) struct Respondent {
    pub(crate) engine: StateEngine,
    pub(crate) core: Sender<Input>,
    pub(crate) fault: FaultCell,
    pub(crate) long_reads: budget::LongReads,
}

impl<Q: Send + 'static, R: Send + 'static> Question<Q, R> {
    /// This member's own answer.
    pub(crate) async fn answer(&self, local: Respondent, request: Q) -> Result<R, Declined> {
        let answer = self.answer;
        local.long_reads.clone().run(move || answer(&local, request)).await
    }

    pub(crate) fn serve(&'static self, rpc: &Rpc, local: &Respondent) -> Registration {
        let local = local.clone();
        rpc.serve(&self.method, move |request| self.answer(local.clone(), request))
    }
}

impl Respondent {
    fn list(&self, cursor: u64) -> Result<Page, Declined> {
        Page::read(&self.engine.view(), cursor).map_err(|error| {
            let declined = Declined::because(format_args!("its replica cannot be read: {error}"));
            self.fault.set(error.into());
            declined
        })
    }

    fn ring_digest(&self, (): ()) -> Result<u64, Declined> {
        const SILENT: Declined = Declined::new("its replica has stopped, or its disk hangs");
        let (reply, answer) = crossbeam_channel::bounded(1);
        self.core.send_timeout(Input::RingDigest(reply), ANSWER_TIMEOUT).map_err(|_| SILENT)?;
        answer.recv_timeout(ANSWER_TIMEOUT).map_err(|_| SILENT)
    }
}
