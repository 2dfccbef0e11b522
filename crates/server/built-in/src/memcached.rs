//! memcached's front-end for a port in the catalog. It starts with the first such port, so that other members do none of its work.

use std::sync::OnceLock;

use member::Context;
use memcached_port::Memcached;
use serving::health::Report;
use serving::prometheus::{Collector, Text};
use serving::{Acceptor, Listener, Tasks};

#[derive(Default)]
pub(crate) struct OnDemand(OnceLock<Memcached>);

impl OnDemand {
    /// Serves `listeners` until `tasks` are stopped.
    pub(crate) fn serve(&self, context: &Context, listeners: Vec<Listener>, tasks: &mut Tasks) {
        let memcached = self.0.get_or_init(|| Memcached::start(&context.host, &context.keyspaces));
        let acceptor = Acceptor { shutdown: tasks.shutdown(), ..context.acceptor.clone() };
        for listener in listeners {
            tasks.spawn(acceptor.clone().run(listener, memcached.until(tasks.shutdown())));
        }
    }
}

impl Collector for OnDemand {
    fn report_health(&self, report: &mut Report) {
        if let Some(memcached) = self.0.get() {
            memcached.report_health(report);
        }
    }

    fn write_metrics(&self, text: &mut Text) {
        if let Some(memcached) = self.0.get() {
            memcached.write_metrics(text);
        }
    }
}
