//! The sagas of one seed, and how fast they arrive.

use std::collections::BTreeMap;
use std::time::Duration;

use saga_core::{Branch, Callback, Options, Status, Target, TransType, Transaction};
use sim_kernel::random::millis_between;
use types::{NodeId, Rng};

/// The offered load, as a share of the capacity. The seeds take turns.
const PERCENTS: [u32; 3] = [50, 150, 300];

pub(super) struct Load {
    /// The calls to one service that may run at a time.
    pub calls_max: usize,
    /// Every saga is a copy of it. Its steps go round the services.
    pub saga: Transaction,
    percent: u32,
    services: u64,
    mean_call_time: Duration,
    timeout_seconds: u32,
}

impl Load {
    pub fn draw(seed: u64, nodes: u64, rng: &mut Rng) -> Load {
        let steps = rng.between(1, 4);
        let services = rng.between(1, nodes.min(steps));
        let mean_call_time = millis_between(rng, 250, 500);
        // A few times what the calls take.
        let timeout_seconds = (mean_call_time * steps as u32 * 3).as_secs() as u32 + 3;
        let branch = |step: u64| {
            let url = |path| format!("http://n{}/{path}", step % services + 1).into();
            Branch::new(step.to_string(), String::new(), url("do"), url("undo"))
        };
        let saga = Transaction {
            owner: None,
            version: saga_core::VERSION,
            gid: String::new(),
            trans_type: TransType::Saga,
            status: Status::Submitted,
            created_at: 0,
            updated_at: 0,
            rollback_reason: None,
            options: Options {
                timeout_seconds: Some(timeout_seconds),
                retry_interval_seconds: 1,
                request_timeout_seconds: 1,
                retry_limit: None,
                delay_seconds: 0,
                is_concurrent: false,
                headers: BTreeMap::new().into(),
                custom_data: String::new(),
            },
            check_back: Callback::default(),
            branches: (0..steps).map(branch).collect(),
        };
        Load {
            calls_max: rng.between(2, 4) as usize,
            saga,
            percent: PERCENTS[(seed % PERCENTS.len() as u64) as usize],
            services,
            mean_call_time,
            timeout_seconds,
        }
    }

    pub fn is_overload(&self) -> bool {
        self.percent > 100
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.into())
    }

    pub fn service_of(&self, target: Target) -> NodeId {
        let (Target::Forward(step) | Target::Undo(step)) = target else {
            unreachable!("a saga asks no sender")
        };
        NodeId(step as u64 % self.services + 1)
    }

    /// At best, the busiest service lets one saga finish in this time.
    pub fn time_per_saga(&self) -> Duration {
        let calls = (self.saga.branches.len() as u64).div_ceil(self.services);
        self.mean_call_time * calls as u32 / self.calls_max as u32
    }

    /// Until the next saga arrives.
    pub fn gap(&self, rng: &mut Rng) -> Duration {
        around(self.time_per_saga() * 100 / self.percent, rng)
    }

    pub fn call_time(&self, rng: &mut Rng) -> Duration {
        around(self.mean_call_time, rng)
    }
}

fn around(mean: Duration, rng: &mut Rng) -> Duration {
    mean * rng.between(50, 150) as u32 / 100
}
