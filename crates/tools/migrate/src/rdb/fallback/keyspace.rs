//! The keyspace's side of `althing fallback`.

use client::Client;
use http_body_util::BodyExt;
use redis_machine::fallback::{LinkState, PortReport, Record, Registration, Step};
use redis_machine::{DbKey, DumpedKey, RdbFile};
use report::failure::Failure;
use tonic::body::Body;
use types::Wire;

use crate::rdb::{Target, export};

/// How many keys one request asks for.
pub(super) const DUMP_BATCH: usize = 256;

pub(super) struct Keyspace {
    target: Target,
    pub(super) name: String,
    /// As it was when the keyspace was opened.
    pub(super) record: Record,
}

impl Keyspace {
    pub(super) async fn open(client: &Client) -> Result<Keyspace, Failure> {
        let target = Target::open(client).await?;
        let record = decode(target.call("fallback", Step::Inspect.to_bytes()).await?).await?;
        Ok(Keyspace { target, name: Target::name(client).to_owned(), record })
    }

    pub(super) fn registration(&self) -> Result<&Registration, Failure> {
        self.record.server.as_ref().ok_or_else(|| {
            Failure::new(format_args!("the keyspace {} has no fallback", self.name))
                .next(format_args!("althing fallback set redis://HOST --keyspace {}", self.name))
        })
    }

    pub(super) fn check_not_switched(&self) -> Result<(), Failure> {
        if !self.record.is_sealed() {
            return Ok(());
        }
        Err(Failure::new(format_args!(
            "the keyspace {} is read-only since `althing fallback switch`, and lacks all later writes",
            self.name
        ))
        .next("import into a new keyspace; `althing fallback remove --reopen` opens this one as it is"))
    }

    pub(super) async fn change(&self, step: Step) -> Result<(), Failure> {
        Ok(self.target.post("fallback", &[step.to_bytes()]).await?)
    }

    /// The ports that a fallback can follow.
    pub(super) async fn ports(&self) -> Result<Vec<PortReport>, Failure> {
        decode(self.target.get("fallback/ports").await?).await
    }

    /// Fails unless the fallback confirms every write that was acknowledged before this call.
    pub(super) async fn drain(&self) -> Result<(), Failure> {
        match LinkState::among(&self.ports().await?) {
            LinkState::Current => Ok(()),
            link => Err(Failure::new(format_args!("the fallback {link}"))
                .next("try again when `althing fallback status` succeeds; --force switches without the writes that it lacks")),
        }
    }

    pub(super) async fn export(&self) -> Result<RdbFile, Failure> {
        export::whole(&self.target).await
    }

    /// Those of `keys` that exist.
    pub(super) async fn dump(&self, keys: &[DbKey]) -> Result<Vec<DumpedKey>, Failure> {
        export::dump(&self.target, keys).await
    }
}

async fn decode<T: Wire>(body: Body) -> Result<T, Failure> {
    T::from_bytes(body.collect().await.map_err(Failure::new)?.to_bytes()).map_err(Failure::new)
}
