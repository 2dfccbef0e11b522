//! Shows one node and a page of its children, as far as the ACL and the caller's roles allow.

use std::net::Ipv4Addr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Request, Response, header};
use serde_json::{Value, json};
use service_kit::{ApiError, Identity, Users, json};
use serving::Peer;
use serving::access_log::Client;
use serving::http::Body;
use zookeeper_machine::protocol::{ErrorCode, Stat, permission};
use zookeeper_machine::{Acl, Credentials, Lifetime, NodeView, is_valid_path};
use zookeeper_store::Store;

use crate::login::rights_of;

const CHILDREN_DEFAULT: usize = 200;
const CHILDREN_MAX: usize = 1_000;

/// In the order in which `zkCli.sh` prints them.
const PERMISSION_LETTERS: [(i32, char); 5] = [
    (permission::CREATE, 'c'),
    (permission::DELETE, 'd'),
    (permission::READ, 'r'),
    (permission::WRITE, 'w'),
    (permission::ADMIN, 'a'),
];

pub(super) fn node(
    store: &Store,
    users: &Users,
    identity: &Identity,
    request: &Request<Body>,
) -> Result<Response<Body>, ApiError> {
    let path = json::query(request, "path").unwrap_or_else(|| "/".to_owned());
    if !is_valid_path(&path) {
        return Err(ApiError::invalid(format_args!("{path:?} is not a valid path, such as /app/config")));
    }
    let (after, limit) = (json::query(request, "after").unwrap_or_default(), limit(request)?);
    let credentials =
        credentials(users, identity, request, serving::routes::path_parameter(request, "keyspace"))?;
    let client = Client { address: credentials.address, user: identity.name() };
    match store.replica().view(&credentials, &path, &after, limit) {
        Ok(view) => {
            users.access_log().read(client, path.as_bytes(), 1);
            Ok(json::ok(&describe(&path, view)))
        }
        Err(ErrorCode::NoNode) => Err(ApiError::not_found(format_args!("there is no node {path:?}"))),
        Err(ErrorCode::RuntimeInconsistency) => {
            Err(ApiError::unavailable("the replica is loading a checkpoint"))
        }
        Err(_) => {
            users.access_log().denied(client, "zookeeper", "browse");
            Err(ApiError::denied(format_args!("the ACL or your roles do not allow reading {path:?}")))
        }
    }
}

fn limit(request: &Request<Body>) -> Result<usize, ApiError> {
    let Some(text) = json::query(request, "limit") else { return Ok(CHILDREN_DEFAULT) };
    let limit = text.parse().ok().filter(|limit| (1..=CHILDREN_MAX).contains(limit));
    limit.ok_or_else(|| ApiError::invalid(format_args!("limit must be a number from 1 to {CHILDREN_MAX}")))
}

/// A name and password in `Authorization: Basic` are also a digest identity, as they are on the ZooKeeper port.
pub(super) fn credentials(
    users: &Users,
    identity: &Identity,
    request: &Request<Body>,
    keyspace: &str,
) -> Result<Credentials, ApiError> {
    let address =
        request.extensions().get::<Peer>().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.address.ip());
    let basic = request
        .headers()
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok()?.strip_prefix("Basic "));
    let secret = basic.and_then(|encoded| String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok());
    Ok(Credentials {
        identities: secret.as_deref().map(zookeeper_machine::Identity::digest).into_iter().collect(),
        user: identity.name().map(str::to_owned),
        rights: rights_of(users, identity, keyspace)?,
        ..Credentials::anonymous(address)
    })
}

fn describe(path: &str, NodeView { data, stat, lifetime, acl, children, has_more }: NodeView) -> Value {
    let (lifetime, ttl_ms) = match lifetime {
        Lifetime::Persistent => ("persistent", None),
        Lifetime::Ephemeral(_) => ("ephemeral", None),
        Lifetime::Container => ("container", None),
        Lifetime::Ttl(ttl_ms) => ("ttl", Some(ttl_ms)),
    };
    let children =
        children.iter().map(|child| json!({ "name": child.name, "num_children": child.num_children }));
    json!({
        "path": path,
        "lifetime": lifetime,
        "ttl_ms": ttl_ms,
        "data": data.map(|data| STANDARD.encode(data)),
        "stat": describe_stat(&stat),
        "acl": acl.iter().map(describe_acl).collect::<Value>(),
        "children": children.collect::<Value>(),
        "more": has_more,
    })
}

/// Ids are hexadecimal text, as in `zkCli.sh`: JavaScript would round them as numbers.
fn describe_stat(stat: &Stat) -> Value {
    let hex = |id: i64| format!("{id:#x}");
    json!({
        "czxid": hex(stat.czxid),
        "mzxid": hex(stat.mzxid),
        "pzxid": hex(stat.pzxid),
        "ctime_ms": stat.ctime,
        "mtime_ms": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeral_owner": (stat.ephemeral_owner != 0).then(|| hex(stat.ephemeral_owner)),
        "data_length": stat.data_length,
        "num_children": stat.num_children,
    })
}

fn describe_acl(Acl { permissions, scheme, id }: &Acl) -> Value {
    let granted = PERMISSION_LETTERS.iter().filter(|(bit, _)| permissions & bit != 0);
    json!({ "scheme": scheme, "id": id, "permissions": granted.map(|(_, letter)| letter).collect::<String>() })
}
