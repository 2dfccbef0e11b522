//! The state as the records of a checkpoint, and back.

use std::ops::Bound;

use bytes::Bytes;
use state_machine::{Fatal, Feature, Header, Record, RecordIter, Space};

use crate::data::{ImageNode, ImageSession, Session, State, Tree, Upload};
use crate::protocol::{Decoder, Encode, Malformed, SessionId, Zxid};
use crate::renewal::ConnectionId;
use crate::replica::Export;

const HEADER: Space = Space(0);
/// One record.
const COUNTERS: Space = Space(1);
/// By id.
const SESSIONS: Space = Space(2);
/// By the key of the tree, so parents first.
const NODES: Space = Space(3);
/// The parts of an import, by index.
const UPLOAD: Space = Space(4);

/// The state at one slot. It shares the nodes with the machine, so taking it takes constant time.
#[derive(Debug)]
pub struct Snapshot {
    header: Record,
    contents: Export,
    fork_zxid: Zxid,
    last_session: SessionId,
    upload: Upload,
}

impl Snapshot {
    pub(crate) fn new(header: Record, state: &State) -> Snapshot {
        Snapshot {
            header,
            contents: Export::of(state),
            fork_zxid: state.fork_zxid,
            last_session: state.last_session,
            upload: state.upload.clone(),
        }
    }

    fn counters(&self) -> Record {
        record(COUNTERS, &[], |out| {
            out.long(self.contents.zxid);
            out.long(self.last_session);
            out.long(self.upload.id.cast_signed());
            out.bool(self.upload.is_loaded);
            // Only from version 8, so that older states keep their digests.
            if self.fork_zxid != 0 {
                out.long(self.fork_zxid);
            }
        })
    }

    fn sessions(&self) -> impl Iterator<Item = Record> {
        self.contents.sessions.iter().map(|(&id, &Session { password, timeout_ms, owner })| {
            // With the sign flipped, the bytes sort as the numbers do.
            record(SESSIONS, &(id ^ SessionId::MIN).to_be_bytes(), |out| {
                ImageSession { id, timeout_ms, password }.encode(out);
                out.long(owner.0.cast_signed());
            })
        })
    }

    fn nodes<'a>(&'a self, start: Bound<&[u8]>) -> impl Iterator<Item = Record> + use<'a> {
        self.contents
            .nodes
            .starting_at(start)
            .map(|node| record(NODES, node.key, |out| ImageNode::of(&node).encode(out)))
    }

    fn parts(&self) -> impl Iterator<Item = Record> {
        let part = |(index, part): (u32, &Bytes)| Record {
            space: UPLOAD,
            key: index.to_be_bytes().to_vec().into(),
            value: part.clone(),
        };
        (0..).zip(&self.upload.parts).map(part)
    }
}

impl state_machine::Snapshot for Snapshot {
    fn records(&self, after: Option<(Space, Bytes)>) -> Result<RecordIter<'_>, Fatal> {
        // Only the nodes can be many, so only they are entered in the middle.
        let records: Box<dyn Iterator<Item = Record>> = match &after {
            Some((NODES, key)) => Box::new(self.nodes(Bound::Excluded(key)).chain(self.parts())),
            Some((UPLOAD, _)) => Box::new(self.parts()),
            _ => {
                let first = [self.header.clone(), self.counters()].into_iter();
                Box::new(first.chain(self.sessions()).chain(self.nodes(Bound::Unbounded)).chain(self.parts()))
            }
        };
        let is_before = move |record: &Record| {
            after.as_ref().is_some_and(|(space, key)| (record.space, &record.key) <= (*space, key))
        };
        Ok(Box::new(records.skip_while(is_before).map(Ok)))
    }
}

fn record(space: Space, key: &[u8], fill: impl FnOnce(&mut Vec<u8>)) -> Record {
    let mut value = Vec::with_capacity(256);
    fill(&mut value);
    Record { space, key: Bytes::copy_from_slice(key), value: value.into() }
}

/// A record other than the header, decoded.
enum Row {
    Counters { zxid: Zxid, last_session: SessionId, upload: Upload, fork_zxid: Zxid },
    Session(ImageSession, ConnectionId),
    Node(ImageNode),
    Part(Bytes),
}

impl Row {
    fn decode(record: &Record) -> Result<Row, Malformed> {
        let input = &mut Decoder::new(&record.value);
        match record.space {
            COUNTERS => Ok(Row::Counters {
                zxid: input.long()?,
                last_session: input.long()?,
                upload: Upload {
                    id: input.long()?.cast_unsigned(),
                    is_loaded: input.bool()?,
                    parts: Vec::new(),
                },
                fork_zxid: if input.rest().is_empty() { 0 } else { input.long()? },
            }),
            SESSIONS => {
                Ok(Row::Session(ImageSession::decode(input)?, ConnectionId(input.long()?.cast_unsigned())))
            }
            NODES => ImageNode::decode(input).map(Row::Node),
            UPLOAD => Ok(Row::Part(record.value.clone())),
            Space(other) => Err(Malformed::Invalid { field: "a record's space", value: other.into() }),
        }
    }
}

/// Builds a state from the records of a checkpoint.
pub(crate) struct Loader {
    header: Option<Header>,
    state: State,
}

impl Default for Loader {
    fn default() -> Loader {
        Loader { header: None, state: State { tree: Tree::default(), ..State::default() } }
    }
}

impl Loader {
    pub(crate) fn is_readable(record: &Record) -> bool {
        if record.space == HEADER { Header::from_record(record).is_ok() } else { Row::decode(record).is_ok() }
    }

    pub(crate) fn load(&mut self, record: &Record) -> Result<(), Fatal> {
        if record.space == HEADER {
            self.header = Some(Header::from_record(record)?);
            return Ok(());
        }
        let state = &mut self.state;
        match Row::decode(record).map_err(unusable)? {
            Row::Counters { zxid, last_session, upload, fork_zxid } => {
                (state.zxid, state.fork_zxid) = (zxid, fork_zxid);
                (state.last_session, state.upload) = (last_session, upload);
            }
            Row::Session(ImageSession { id, timeout_ms, password }, owner) => {
                state.sessions.insert(id, Session { password, timeout_ms, owner });
            }
            Row::Node(node) => node.load_into(&mut state.tree).map_err(unusable)?,
            Row::Part(part) => state.upload.parts.push(Bytes::copy_from_slice(&part)),
        }
        Ok(())
    }

    /// Adds the next records of a snapshot to a state that has those before them. Returns whether they all fit.
    pub(crate) fn extend(state: &mut State, records: &[Record], header: &mut Header) -> bool {
        let mut loader = Loader::default();
        if !records.first().is_some_and(Header::is_record) {
            std::mem::swap(&mut loader.state, state);
        }
        let is_loaded = records.iter().try_for_each(|record| loader.load(record)).is_ok();
        loader.header.into_iter().for_each(|loaded| *header = loaded);
        *state = State {
            is_current: header.version.has(Feature::CurrentZooKeeper),
            records_forks: header.version.has(Feature::ZooKeeperForks),
            ..loader.state
        };
        is_loaded
    }

    pub(crate) fn finish(self) -> Result<(Header, State), Fatal> {
        Ok((self.header.ok_or_else(|| unusable("it has no header"))?, self.state))
    }
}

fn unusable(reason: impl ToString) -> Fatal {
    Fatal { operation: "load a checkpoint of znodes", reason: reason.to_string() }
}
