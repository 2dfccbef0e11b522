//! Who a connection is, and what the cluster's roles allow it.

use std::sync::Arc;

use etcd_machine::{AuthStatus, Caller, ROOT};
use redis_machine::{Error, Result, Rights, Spec, flag};
use redis_store::{RedisModel, rights_from};
use service_kit::{Accounts, Granted, LoginError, Users};
use serving::Peer;
use serving::access_log::{AccessLog, Client};
use serving::login::{PortAuth, PortDemands, lasting};

use crate::hub::Hub;

const WRONG_PASSWORD: Error = Error::fixed("WRONGPASS invalid username-password pair or user is disabled.");
const NO_PASSWORD: Error = Error::fixed(
    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
);

/// Client libraries know Redis' refusal by its first words. The ways forward are Althing's.
pub(crate) const PROTECTED_MODE: Error = Error::fixed(
    "DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the default user. \
     In this mode connections are only accepted from the member's own machine. To serve other machines, run 'althing user add root' \
     and 'althing auth enable' on a member's machine, or require client certificates. If everybody who reaches this port may read \
     and delete its data, give its keyspace '--set port-auth=none', or add '?auth=none' to its address in --listen.",
);

/// What a connection may do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Grant {
    /// Authentication is on, and it has not logged in.
    #[default]
    Nothing,
    Some(Rights),
    Everything,
}

impl Grant {
    /// Fails unless it allows the command.
    pub(crate) fn check(&self, spec: &Spec, args: &[&[u8]]) -> Result {
        match self {
            Grant::Everything => Ok(()),
            Grant::Some(rights) => spec.authorise_client(rights, args),
            Grant::Nothing if matches!(spec.name, "auth" | "hello" | "quit" | "reset") => Ok(()),
            Grant::Nothing => Err(Error::fixed("NOAUTH Authentication required.")),
        }
    }
}

pub(crate) struct Login {
    keyspace: String,
    peer: Peer,
    caller: Caller,
    /// Whether the login stays when its password is removed. That takes a password or a token that current users have accepted.
    outlasts_password: bool,
    pub(crate) grant: Grant,
    /// Whether the last change took away the login of an `ACL` user. Redis closes such a connection.
    pub(crate) is_withdrawn: bool,
    /// The state of users and roles that `grant` follows from.
    checked: Option<AuthStatus>,
    users: etcd_machine::Reader,
    accounts: Accounts,
}

impl Login {
    /// A connection that has not logged in, unless its certificate names a user.
    pub(crate) fn new(hub: &Hub, mut peer: Peer) -> Login {
        if peer.policy.auth == PortAuth::Cluster && requires_login(hub) {
            peer.policy.auth = PortAuth::Required;
        }
        Login::among(hub.host.users(), hub.keyspaces.default_store().reader(), &hub.name, peer)
    }

    /// The same for any port. `table` reads the keyspace that holds `users`.
    pub(crate) fn among(users: &Users, table: etcd_machine::Reader, keyspace: &str, peer: Peer) -> Login {
        let users = users.on_port(&peer);
        let caller = users.certified(&peer).unwrap_or_default();
        let mut login = Login {
            keyspace: keyspace.to_owned(),
            peer,
            caller,
            outlasts_password: false,
            grant: Grant::Nothing,
            is_withdrawn: false,
            checked: None,
            users: table,
            accounts: users.accounts().clone(),
        };
        login.refresh();
        login
    }

    pub(crate) fn reset(&mut self, hub: &Hub) {
        *self = Login::new(hub, self.peer.clone());
    }

    pub(crate) fn user(&self) -> Arc<str> {
        match &self.caller {
            Caller::User { name, .. } => name.clone(),
            Caller::Nobody | Caller::Server => "default".into(),
        }
    }

    /// The connection as intrusion detection knows it. It has a user only while authentication is on.
    pub(crate) fn as_logged(&self) -> Client<'_> {
        let user = match &self.caller {
            Caller::User { name, .. } if self.accounts.is_enabled() => Some(&**name),
            _ => None,
        };
        Client { address: self.peer.address.ip(), user }
    }

    /// The cluster's users, of whom only `root` sees more than the keyspace's own. While authentication is off, every connection is the user `default`.
    pub(crate) fn user_names(&self) -> Result<Vec<String>> {
        if !self.accounts.is_enabled() {
            return Ok(vec!["default".to_owned()]);
        }
        let suffix = format!("@{}", self.keyspace);
        let names = self.users.users().map_err(Error::new)?.into_iter().map(|(name, _)| name);
        Ok(names.filter(|name| self.grant == Grant::Everything || name.ends_with(&suffix)).collect())
    }

    /// Whether this port demands a user.
    pub(crate) fn is_checked(&self) -> bool {
        self.accounts.is_enabled()
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    pub(crate) fn rights(&self) -> Option<&Rights> {
        if let Grant::Some(rights) = &self.grant { Some(rights) } else { None }
    }

    /// Checks the user's rights, and records refusals and reads for intrusion detection.
    pub(crate) fn authorise(&self, log: &AccessLog, spec: &Spec, args: &[&[u8]]) -> Result {
        let client = self.as_logged();
        let verdict = self.grant.check(spec, args);
        if verdict.is_err() {
            log.denied(client, "redis", spec.name);
        } else if is_administrative(spec) {
            // A script that never ends holds up the whole shard.
            if spec.name != "script|kill" {
                log.admit_administration().map_err(Error::new)?;
            }
            log.administered(client, format_args!("redis: {}", spec.name));
        } else if client.user.is_some() && spec.has(flag::READ) {
            spec.keys_of(args).for_each(|key| log.read(client, key, 1));
        }
        verdict
    }

    /// Checks a command against this member's users as they are now.
    pub(crate) fn check_again(&self, args: &[&[u8]]) -> Result {
        self.look_up().map_err(Error::new)?.check(redis_machine::table().resolve(args)?, args)
    }

    /// Whether [`authorise`](Self::authorise) allows this command with any arguments, and records nothing.
    pub(crate) fn is_unobserved(&self, spec: &Spec) -> bool {
        matches!(self.grant, Grant::Everything) && self.as_logged().user.is_none() && !is_administrative(spec)
    }

    /// Fails once this member has been cut off for too long to trust its users.
    #[inline]
    pub(crate) fn check_contact(&self) -> Result {
        self.accounts.check_contact().map_err(|lapsed| Error::with_code("TRYAGAIN", lapsed))
    }

    /// Whether [`confirm`](Self::confirm) would return at once.
    #[inline]
    pub(crate) fn is_confirmed(&self) -> bool {
        self.accounts.is_confirmed()
    }

    /// Waits for acknowledged changes of users and roles that this member may lack.
    pub(crate) async fn confirm(&self) {
        self.accounts.confirm().await;
    }

    /// Whether users or roles have changed since the last [`refresh`](Self::refresh).
    pub(crate) fn is_outdated(&self) -> bool {
        self.checked.is_some_and(|checked| checked != self.users.auth_status())
    }

    /// Takes changes of users and roles into account. Returns whether the connection may have lost the right to a standing request.
    pub(crate) fn refresh(&mut self) -> bool {
        let status = self.users.auth_status();
        if self.checked == Some(status) {
            return false;
        }
        let grant = self.look_up();
        self.checked = grant.is_ok().then_some(status);
        let grant = grant.unwrap_or(Grant::Nothing);
        self.is_withdrawn =
            grant == Grant::Nothing && self.rights().is_some_and(|rights| rights.acl.is_some());
        match (std::mem::replace(&mut self.grant, grant), &self.grant) {
            (Grant::Some(earlier), Grant::Some(rights)) => !rights.keep_standing_requests_of(&earlier),
            (earlier, grant) => earlier != *grant,
        }
    }

    /// `AUTH`. A right password is accepted while authentication is off too, so that clients can be given theirs first.
    pub(crate) async fn log_in(&mut self, hub: &Hub, name: Option<&[u8]>, password: &[u8]) -> Result {
        self.log_in_among(hub.host.users(), name, password).await
    }

    /// The same for any port.
    pub(crate) async fn log_in_among(
        &mut self,
        users: &Users,
        name: Option<&[u8]>,
        password: &[u8],
    ) -> Result {
        if self.peer.policy.auth == PortAuth::None {
            return Ok(());
        }
        let users = users.on_port(&self.peer);
        let are_users_current = !self.accounts.may_be_outdated();
        match (self.check(&users, name, password).await, name) {
            (Ok(caller), _) => {
                self.caller = caller;
                self.outlasts_password = are_users_current;
                self.checked = None;
            }
            (Err(_), Some(b"default")) if !users.is_enabled() => {}
            (Err(_), None) if !users.is_enabled() => return Err(NO_PASSWORD),
            (Err(LoginError::WrongPassword | LoginError::InvalidToken), _) => return Err(WRONG_PASSWORD),
            (Err(other), _) => return Err(Error::with_code("TRYAGAIN", other)),
        }
        self.refresh();
        Ok(())
    }

    /// Without a name, the user is the one that a lasting token names, else `default` if there is one, else `root`.
    /// A user `NAME@KEYSPACE` takes precedence over `NAME`, so that each keyspace can have the users of the server that it replaces.
    async fn check(
        &self,
        users: &Users,
        name: Option<&[u8]>,
        password: &[u8],
    ) -> std::result::Result<Caller, LoginError> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(|_| LoginError::WrongPassword);
        let exists = |name: &str| matches!(self.users.user(name), Ok(Some(_)));
        let password = text(password)?;
        let local = |name: &str| Some(format!("{name}@{}", self.keyspace)).filter(|name| exists(name));
        let name = match name {
            None | Some(b"default") => lasting::claimed_user(&password)
                .filter(|name| exists(name))
                .or_else(|| local("default"))
                .unwrap_or_else(|| if exists("default") { "default" } else { ROOT }.to_owned()),
            Some(name) => text(name).map(|name| local(&name).unwrap_or(name))?,
        };
        if !users.is_enabled() && !exists(&name) {
            return Err(LoginError::WrongPassword);
        }
        users.log_in(self.peer.address.ip(), &name, password).await
    }

    fn look_up(&self) -> std::result::Result<Grant, etcd_machine::ReadError> {
        // Authentication may be turned off while a stranger's connection waits.
        if self.caller == Caller::Nobody && is_kept_out(&self.accounts, &self.peer) {
            return Ok(Grant::Nothing);
        }
        let granted = match self.outlasts_password {
            true => self.accounts.granted_to_connection(&self.caller, &self.keyspace)?,
            false => self.accounts.granted(&self.caller, &self.keyspace)?,
        };
        Ok(match granted {
            Granted::Nothing => Grant::Nothing,
            Granted::Some(permissions) => Grant::Some(rights_from(&permissions)),
            Granted::Everything => Grant::Everything,
        })
    }
}

/// Closes every connection whenever the keyspace's option `auth` changes, since a connection reads it only when it starts. Never returns.
pub(crate) fn follow_auth_option(hub: &Hub) -> impl Future<Output = ()> {
    let (mut changes, mut was_required) = (hub.keyspaces.changes(), requires_login(hub));
    async move {
        loop {
            changes.next().await;
            if requires_login(hub) != was_required {
                was_required = !was_required;
                hub.clients().iter().for_each(|client| client.close());
            }
        }
    }
}

/// Whether protected mode keeps a client out: it is on another machine, and its port checks neither logins nor certificates.
pub(crate) fn is_kept_out(accounts: &Accounts, peer: &Peer) -> bool {
    let demands = PortDemands { auth: peer.policy.auth, ..PortDemands::default() };
    !accounts.on_port(peer).is_enabled() && !demands.in_protected_mode().admit_anonymous(peer)
}

pub(crate) fn requires_login(hub: &Hub) -> bool {
    hub.has_option(RedisModel::AUTH_OPTION, "required")
}

/// Whether a command changes a whole keyspace, or acts on other clients.
fn is_administrative(spec: &Spec) -> bool {
    matches!(
        spec.name,
        "flushall"
            | "flushdb"
            | "swapdb"
            | "config|set"
            | "config|resetstat"
            | "slowlog|reset"
            | "script|flush"
            | "script|kill"
            | "client|kill"
            | "monitor"
            | "acl|setuser"
            | "acl|deluser"
    )
}
