//! Which user of the cluster a connection is, and what its roles allow.

use std::task::{Context, Poll, ready};

use etcd_machine::{AuthStatus, Caller};
use service_kit::{Identity, LoginError, StoreError, Users};
use serving::Peer;
use serving::access_log::Client;
use serving::routes::Pending;
use zookeeper_machine::Rights;
use zookeeper_store::rights_from;

use crate::service::Service;

pub(crate) struct Login {
    peer: Peer,
    caller: Caller,
    /// Whether `caller` comes from a password, and not from the certificate.
    has_logged_in: bool,
    /// The state of users and roles that the connection's rights follow from.
    checked: Option<AuthStatus>,
    has_sent_password: bool,
    /// The name that it has proved by SASL.
    sasl_user: Option<String>,
    confirming: Option<Pending<'static, ()>>,
}

/// What a change of users or roles means for a connection.
pub(crate) enum Refresh {
    Unchanged,
    Rights(Rights),
    /// Its login has to be checked again, by another member if this one is cut off. Passwords are not kept, but clients send them on every new connection.
    Reconnect,
}

impl Login {
    /// A connection that has not logged in. The first refresh finds the user that its certificate names.
    pub(crate) fn new(peer: Peer) -> Login {
        Login {
            peer,
            caller: Caller::Nobody,
            has_logged_in: false,
            checked: None,
            has_sent_password: false,
            sasl_user: None,
            confirming: None,
        }
    }

    pub(crate) fn user(&self) -> Option<&str> {
        match &self.caller {
            Caller::User { name, .. } => Some(name),
            Caller::Nobody | Caller::Server => None,
        }
    }

    /// For the access log.
    pub(crate) fn client(&self) -> Client<'_> {
        Client { address: self.peer.address.ip(), user: self.user() }
    }

    /// Waits for acknowledged changes of users and roles that this member may lack.
    pub(crate) fn poll_confirmed(&mut self, service: &Service, cx: &mut Context<'_>) -> Poll<()> {
        let accounts = service.host.users().accounts().on_port(&self.peer);
        if !accounts.is_confirmed() {
            ready!(
                self.confirming
                    .get_or_insert_with(|| Box::pin(async move { accounts.confirm().await }))
                    .as_mut()
                    .poll(cx)
            );
        }
        self.confirming = None;
        Poll::Ready(())
    }

    pub(crate) fn refresh(&mut self, service: &Service) -> Refresh {
        let accounts = service.host.users().accounts();
        if accounts.is_cut_off() && accounts.on_port(&self.peer).check_contact().is_err() {
            return Refresh::Reconnect;
        }
        let status = service.users.auth_status();
        let previous = self.checked.replace(status);
        if previous == Some(status) {
            return Refresh::Unchanged;
        }
        let users = &service.host.users().on_port(&self.peer);
        if !self.has_logged_in {
            // A certificate also names a user that was added after the connection began.
            let by_sasl = self
                .sasl_user
                .as_deref()
                .map(|name| Peer { common_name: Some(name.into()), ..self.peer.clone() });
            self.caller =
                users.certified(&self.peer).or_else(|| users.certified(&by_sasl?)).unwrap_or_default();
        }
        match rights_of(users, &users.identity(self.caller.clone()), &service.name) {
            Ok(rights) => Refresh::Rights(rights),
            Err(StoreError::Refused(_)) if !self.has_sent_password => Refresh::Rights(Rights::Nothing),
            Err(_) => Refresh::Reconnect,
        }
    }

    /// Checks `user:password`, and returns the user if that is right. As in ZooKeeper, a wrong one is not refused: it is an identity for
    /// ACLs and nothing more.
    pub(crate) fn check<'a>(
        &mut self,
        service: &'a Service,
        secret: String,
    ) -> impl Future<Output = Result<Option<Caller>, LoginError>> + use<'a> {
        self.has_sent_password = true;
        let (users, address) = (service.host.users().on_port(&self.peer), self.peer.address.ip());
        async move {
            let Some((name, password)) = secret.split_once(':').filter(|_| users.is_enabled()) else {
                return Ok(None);
            };
            // An application's own identity for ACLs is no failed attempt.
            if !users.exists(name).await? {
                return Ok(None);
            }
            match users.log_in(address, name, password.to_owned()).await {
                Err(LoginError::WrongPassword) => Ok(None),
                result => result.map(Some),
            }
        }
    }

    /// Like a certificate's, that name stands for the cluster user who has it. Only `root` can add SASL users.
    pub(crate) fn accept_sasl(&mut self, name: String) {
        (self.sasl_user, self.checked) = (Some(name), None);
    }

    pub(crate) fn accept(&mut self, caller: Caller) {
        (self.caller, self.has_logged_in, self.checked) = (caller, true, None);
    }
}

pub(crate) fn rights_of(users: &Users, identity: &Identity, keyspace: &str) -> Result<Rights, StoreError> {
    if !users.is_enabled() {
        return Ok(Rights::Unrestricted);
    }
    Ok(match identity.rights_in(keyspace)? {
        Some(rights) => rights_from(&rights.permissions),
        // Asked again, because "everything" is also the answer if authentication has just been turned off.
        None if users.is_enabled() => Rights::Superuser,
        None => Rights::Unrestricted,
    })
}
