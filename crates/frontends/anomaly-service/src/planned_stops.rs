//! A member that stops on purpose tells its peers, so that they do not take it for a crash.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use sim_hooks::{planted, reached};

use crate::messages::{STOPPING, Stopping};
use crate::state::Monitor;

/// The hand-over of leaderships waits for the answers. A peer that answers later has still got the announcement.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(200);

impl Monitor {
    pub(crate) fn start_announcing_stops(self: &Arc<Self>) {
        let monitor = self.clone();
        self.host.serve_peers(&STOPPING, move |Stopping { member }| {
            reached!("a member announces its stop");
            monitor.state().observer.expect_stop(&member);
            ready(Ok(()))
        });
        let (monitor, mut departure) = (self.clone(), self.host.departure());
        self.host.spawn(async move {
            departure.announced().await;
            planted!(StopIsNotAnnounced => return);
            // A peer that is down now learns of it from the others' reports.
            monitor.host.ask_peers(&STOPPING, &Stopping { member: monitor.own_name() }, ANSWER_TIMEOUT).await;
            drop(departure);
        });
    }
}
