//! What the coordinator asks of a member that hosts a keyspace, and the answer.

use bytes::Bytes;
use etcd_machine::{BranchCommand, BranchId, BranchState, Caller, Revision};
use transaction_contract::participant::BranchError;
use types::{Reader, Wire, WireError};

use crate::rows;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) keyspace: String,
    /// Whose rights apply to reads and to a prepare.
    pub(super) caller: Caller,
    pub(super) step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A linearizable read of one key.
    Read(Bytes),
    Command(BranchCommand),
    ListPrepared,
    ListEnded,
    /// A linearizable read of a lock's holder.
    FindHolder(Grant),
    /// Linearizable reads behind one barrier.
    ReadAll(Vec<Bytes>),
}

/// A lock, and the fence of one of its holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) lock: String,
    pub(super) fence: Revision,
}

/// The answer of a member that has served a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Served {
    /// Tells the keyspace from an earlier or later one of the same name.
    pub(super) instance: u64,
    pub(super) reply: Reply,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Read(Option<Found>),
    State(BranchState),
    Prepared(Vec<Waiting>),
    Ended(Vec<BranchId>),
    Forgotten,
    Failed(BranchError),
    Holder(Option<Holder>),
    /// For the first keys, if the values are large.
    ReadAll(Vec<Option<Found>>),
}

/// The key by which a lock is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) key: Bytes,
    pub(super) found: Found,
}

/// A key's value, and the revision of its last change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) value: Bytes,
    pub(super) revision: Revision,
}

/// A prepared branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Waiting {
    pub(super) id: BranchId,
    pub(super) age_ms: u64,
}

impl Step {
    /// Whether it may be sent again after a lost answer. A delayed copy of a prepare could revive a branch that has committed and been
    /// forgotten, and recovery would then commit it a second time.
    pub(super) fn is_repeatable(&self) -> bool {
        !matches!(self, Step::Command(BranchCommand::Prepare(_) | BranchCommand::Commit(_)))
    }
}

types::wire_fields! {
    Served { instance, reply }
    Found { value, revision }
    Waiting { id, age_ms }
    Grant { lock, fence }
    Holder { key, found }
}

impl Wire for Request {
    fn encode(&self, out: &mut Vec<u8>) {
        self.keyspace.encode(out);
        encode_caller(&self.caller, out);
        self.step.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Request, WireError> {
        Ok(Request {
            keyspace: String::decode(input)?,
            caller: decode_caller(input)?,
            step: Step::decode(input)?,
        })
    }
}

impl Wire for Step {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Step::Read(key) => tagged(0, key, out),
            Step::Command(command) => tagged(1, command, out),
            Step::ListPrepared => out.push(2),
            Step::ListEnded => out.push(3),
            Step::FindHolder(grant) => tagged(4, grant, out),
            Step::ReadAll(keys) => tagged(5, keys, out),
        }
    }

    fn decode(input: &mut Reader) -> Result<Step, WireError> {
        Ok(match u8::decode(input)? {
            0 => Step::Read(Bytes::decode(input)?),
            1 => Step::Command(BranchCommand::decode(input)?),
            2 => Step::ListPrepared,
            3 => Step::ListEnded,
            4 => Step::FindHolder(Grant::decode(input)?),
            5 => Step::ReadAll(Vec::decode(input)?),
            tag => return Err(WireError::Tag { what: "step of a branch", tag }),
        })
    }
}

impl Wire for Reply {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Reply::Read(found) => tagged(0, found, out),
            Reply::Prepared(branches) => tagged(1, branches, out),
            Reply::Ended(ids) => tagged(2, ids, out),
            Reply::Forgotten => out.push(3),
            Reply::Failed(error) => tagged(4, &rows::encode(error), out),
            Reply::State(BranchState::Prepared) => out.push(5),
            Reply::State(BranchState::Committed) => out.push(6),
            Reply::State(BranchState::RolledBack) => out.push(7),
            Reply::State(BranchState::Unknown) => out.push(8),
            Reply::State(BranchState::StaleRead(key)) => tagged(9, key, out),
            Reply::State(BranchState::Fenced) => out.push(10),
            Reply::Holder(holder) => tagged(11, holder, out),
            Reply::ReadAll(found) => tagged(12, found, out),
        }
    }

    fn decode(input: &mut Reader) -> Result<Reply, WireError> {
        Ok(match u8::decode(input)? {
            0 => Reply::Read(Option::decode(input)?),
            1 => Reply::Prepared(Vec::decode(input)?),
            2 => Reply::Ended(Vec::decode(input)?),
            3 => Reply::Forgotten,
            4 => {
                let error = serde_json::from_slice(&Bytes::decode(input)?);
                Reply::Failed(error.map_err(|_| WireError::Range { what: "error of a branch" })?)
            }
            5 => Reply::State(BranchState::Prepared),
            6 => Reply::State(BranchState::Committed),
            7 => Reply::State(BranchState::RolledBack),
            8 => Reply::State(BranchState::Unknown),
            9 => Reply::State(BranchState::StaleRead(Bytes::decode(input)?)),
            10 => Reply::State(BranchState::Fenced),
            11 => Reply::Holder(Option::decode(input)?),
            12 => Reply::ReadAll(Vec::decode(input)?),
            tag => return Err(WireError::Tag { what: "reply of a keyspace", tag }),
        })
    }
}

fn encode_caller(caller: &Caller, out: &mut Vec<u8>) {
    match caller {
        Caller::Nobody => out.push(0),
        Caller::Server => out.push(1),
        Caller::User { name, revision } => {
            tagged(2, &name.to_string(), out);
            revision.encode(out);
        }
    }
}

fn decode_caller(input: &mut Reader) -> Result<Caller, WireError> {
    Ok(match u8::decode(input)? {
        0 => Caller::Nobody,
        1 => Caller::Server,
        2 => Caller::User { name: String::decode(input)?.into(), revision: u64::decode(input)? },
        tag => return Err(WireError::Tag { what: "caller", tag }),
    })
}

fn tagged(tag: u8, value: &impl Wire, out: &mut Vec<u8>) {
    out.push(tag);
    value.encode(out);
}

#[cfg(test)]
mod tests {
    use super::*;
    use transaction_contract::participant::ErrorKind;

    const KEY: Bytes = Bytes::from_static(b"\xffkey");

    #[test]
    fn every_request_reaches_the_host_unchanged() {
        let finish = Step::Command(BranchCommand::Finish { id: KEY, commits: true });
        let find = Step::FindHolder(Grant { lock: "jobs".to_owned(), fence: 4 });
        for step in
            [Step::Read(KEY), Step::ReadAll(vec![KEY]), finish, find, Step::ListPrepared, Step::ListEnded]
        {
            for caller in [Caller::Nobody, Caller::Server, Caller::User { name: "ada".into(), revision: 7 }] {
                let request = Request { keyspace: "events".to_owned(), caller, step: step.clone() };
                assert_eq!(Request::from_bytes(request.to_bytes()), Ok(request));
            }
        }
    }

    #[test]
    fn every_reply_returns_unchanged() {
        use BranchState::{Committed, Fenced, Prepared, RolledBack, StaleRead, Unknown};
        let states = [Prepared, Committed, RolledBack, Unknown, StaleRead(KEY), Fenced].map(Reply::State);
        let others = [
            Reply::Read(None),
            Reply::ReadAll(vec![None, Some(Found { value: KEY, revision: 3 })]),
            Reply::Holder(Some(Holder { key: KEY, found: Found { value: KEY, revision: 3 } })),
            Reply::Read(Some(Found { value: KEY, revision: 3 })),
            Reply::Prepared(vec![Waiting { id: KEY, age_ms: 5 }]),
            Reply::Ended(vec![KEY]),
            Reply::Forgotten,
            Reply::Failed(BranchError::new(ErrorKind::Forbidden, "permission denied")),
        ];
        for reply in states.into_iter().chain(others) {
            let served = Served { instance: 9, reply };
            assert_eq!(Served::from_bytes(served.to_bytes()), Ok(served));
        }
    }
}
