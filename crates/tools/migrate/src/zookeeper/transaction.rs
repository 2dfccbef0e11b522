//! Decodes the payload of a log record. A transaction holds results, such as the new version, and not the request.

use bytes::Bytes;
use zookeeper_machine::Acl;
use zookeeper_machine::protocol::Decoder;
use zookeeper_machine::protocol::opcode::{
    CHECK, CLOSE_SESSION, CREATE, CREATE_CONTAINER, CREATE_TTL, CREATE2, DELETE, ERROR, MULTI, RECONFIG,
    SET_ACL, SET_DATA,
};

use super::format::Damage;

/// The types that only servers use.
const CREATE_SESSION: i32 = -10;
const DELETE_CONTAINER: i32 = 20;

/// The stored `ephemeralOwner` of a container.
pub(super) const CONTAINER_OWNER: i64 = i64::MIN;
/// That of a TTL node has these bits, and the milliseconds below them.
pub(super) const TTL_OWNER: i64 = 0xff << 56;
pub(super) const TTL_MASK: i64 = (1 << 40) - 1;

#[derive(Clone)]
pub(super) struct Transaction {
    pub zxid: i64,
    pub time: i64,
    /// Empty if the request failed.
    pub changes: Vec<Change>,
}

#[derive(Clone)]
pub(super) enum Change {
    OpenSession { id: i64, timeout_ms: i32 },
    CloseSession { id: i64, ephemerals: Vec<String> },
    Create(Create),
    Delete { path: String },
    SetData { path: String, data: Option<Bytes>, version: i32 },
    SetAcl { path: String, acl: Vec<Acl>, aversion: i32 },
}

#[derive(Clone)]
pub(super) struct Create {
    pub path: String,
    pub data: Option<Bytes>,
    pub acl: Vec<Acl>,
    /// The stored `ephemeralOwner`.
    pub owner: i64,
    /// The parent's sequence counter afterwards.
    pub parent_children_created: i32,
}

impl Transaction {
    /// A digest may follow the transaction, and is not read.
    pub fn read(mut payload: Decoder<'_>) -> Result<Transaction, Damage> {
        let session = payload.long()?;
        let _cxid = payload.int()?;
        let (zxid, time) = (payload.long()?, payload.long()?);
        let changes = match payload.int()? {
            MULTI => read_multi(payload, session)?,
            kind => read_change(kind, payload, session)?.into_iter().collect(),
        };
        Ok(Transaction { zxid, time, changes })
    }
}

/// A multi that failed is logged with the operations before the culprit, which must not be applied.
fn read_multi(mut body: Decoder<'_>, session: i64) -> Result<Vec<Change>, Damage> {
    let parts = body.vector(|part| Ok((part.int()?, part.buffer()?.unwrap_or_default())))?;
    if parts.iter().any(|(kind, _)| *kind == ERROR) {
        return Ok(Vec::new());
    }
    parts
        .into_iter()
        .filter_map(|(kind, part)| read_change(kind, Decoder::new(part), session).transpose())
        .collect()
}

fn read_change(kind: i32, mut body: Decoder<'_>, session: i64) -> Result<Option<Change>, Damage> {
    Ok(Some(match kind {
        ERROR | CHECK => return Ok(None),
        CREATE_SESSION => Change::OpenSession { id: session, timeout_ms: body.int()? },
        // The list is missing before 3.6, and with `zookeeper.closeSessionTxn.enabled=false`.
        CLOSE_SESSION => Change::CloseSession {
            id: session,
            ephemerals: body.vector(|path| Ok(path.string()?.into_owned())).unwrap_or_default(),
        },
        CREATE | CREATE2 | CREATE_CONTAINER | CREATE_TTL => Change::Create(read_create(kind, body, session)?),
        DELETE | DELETE_CONTAINER => Change::Delete { path: body.string()?.into_owned() },
        SET_DATA | RECONFIG => Change::SetData {
            path: body.string()?.into_owned(),
            data: body.buffer()?.map(Bytes::copy_from_slice),
            version: body.int()?,
        },
        SET_ACL => Change::SetAcl {
            path: body.string()?.into_owned(),
            acl: Acl::decode_list(&mut body)?,
            aversion: body.int()?,
        },
        _ => return Err(Damage::TransactionType(kind)),
    }))
}

fn read_create(kind: i32, mut body: Decoder<'_>, session: i64) -> Result<Create, Damage> {
    let (path, data, acl) = (
        body.string()?.into_owned(),
        body.buffer()?.map(Bytes::copy_from_slice),
        Acl::decode_list(&mut body)?,
    );
    let is_ephemeral = matches!(kind, CREATE | CREATE2) && body.bool()?;
    let parent_children_created = body.int()?;
    let owner = match kind {
        CREATE_CONTAINER => CONTAINER_OWNER,
        CREATE_TTL => TTL_OWNER | body.long()?,
        _ if is_ephemeral => session,
        _ => 0,
    };
    Ok(Create { path, data, acl, owner, parent_children_created })
}
