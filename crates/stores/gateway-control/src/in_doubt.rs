//! Keeps a cluster on copied disks from ordering certificates, until an operator resumes that.
//!
//! The CA would send its challenges to the original, and count the failures against the account that both share. After any other fork the
//! cluster has the names to itself.

use service_kit::fork::{ForkCause, OpenWork, ResumeAction, WorkInDoubt};
use service_kit::{ApiError, Host, Store, StoreError, ops};
use serving::routes::Pending;

use crate::store::wire::ACME_PREFIX;

const NAME: &str = "acme/orders";
/// Orders go on if this row is newer than the fork.
const RESUMED: &str = "gateway/v1/acme-resumed";

/// The orders of certificates, as work that a fork can put in doubt.
pub struct AcmeOrders(pub Host);

pub(crate) fn are_orders_held(system: &Store) -> Result<bool, StoreError> {
    Ok(system.fork()?.is_some_and(|fork| fork.cause == ForkCause::Copy)
        && system.get_local(RESUMED)?.map_or(0, |row| row.mod_revision) < system.in_doubt_below()?
        && !system.page_local(ops::prefix_range(ACME_PREFIX), 1)?.is_empty())
}

impl OpenWork for AcmeOrders {
    fn in_doubt(&self) -> Result<Vec<String>, ApiError> {
        Ok(Vec::from_iter(self.describe(NAME)?.map(|work| work.name)))
    }

    fn describe(&self, name: &str) -> Result<Option<WorkInDoubt>, ApiError> {
        let is_held = name == NAME && are_orders_held(&self.0.system()?)?;
        let state = "renewals of certificates".to_owned();
        Ok(is_held.then(|| WorkInDoubt { name: NAME.to_owned(), state, ..WorkInDoubt::default() }))
    }

    fn resume<'a>(&'a self, _: &'a str, action: ResumeAction) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(async move {
            if matches!(action, ResumeAction::Rollback | ResumeAction::Forget) {
                return Err(ApiError::conflict("orders can only go on; leave them held in a copy"));
            }
            Ok(self.0.system()?.write(vec![ops::put(RESUMED, "")]).await.map(drop)?)
        })
    }
}
