//! Lists the gateway's orders of certificates as open work, while a fork holds them.

use etcd_machine::Need;
use gateway_proxy::AcmeOrders;
use http::Request;
use service_kit::fork::OpenWork;
use service_kit::work::{Work, WorkFilter, WorkKind, WorkListing, WorkSource, fork_id};
use service_kit::{Host, Identity, json};
use serving::http::Body;
use serving::routes::Outcome;

pub(crate) const WORK: WorkSource = WorkSource { name: "renewals", kind: WorkKind::Renewal, model: None };

pub(crate) async fn answer(host: Host, caller: Identity, request: Request<Body>) -> Outcome {
    let filter = WorkFilter::of(&request);
    let system = host.system()?;
    system.barrier().await?;
    let is_root = caller.allows(&[Need::Root])?;
    let mut listing = WorkListing::default();
    for name in AcmeOrders(host).in_doubt()? {
        let work = Work::new(WorkKind::Renewal, name, "certificates", "");
        listing.work.push(work.held_by_fork(&fork_id(&system)?, "renewals of certificates", false, is_root));
    }
    Ok(json::ok(&filter.apply(listing)))
}
