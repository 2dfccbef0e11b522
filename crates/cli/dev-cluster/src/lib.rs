//! `althing dev`: a whole cluster of real `serve` processes on loopback, to try things out.
//!
//! ```text
//!   plan ── ports free? directory ours? ──▶ nodes (processes) ──▶ board (what people see)
//!                                             ▲    │ death: start again after 2 s
//!                                             └────┘
//! ```

mod board;
mod demo;
mod failover;
mod leader;
mod memory_dir;
mod moved_peers;
mod nodes;
mod options;
mod plan;
mod ports;
mod reservation;
mod run_file;
mod services;

use std::time::{Duration, Instant};

use board::Board;
use demo::Demo;
use memory_dir::MemoryDir;
use nodes::Nodes;
use plan::{NodePlan, Plan};
use process_kit::{block_on, shutdown_requested};
use report::escape::shell_word;
use report::failure::{Failure, Outcome};
use report::output;
use run_file::RunFile;

pub use failover::show_failover;
pub use leader::print_leader;
pub use options::Options;
pub use ports::NamedPort;
pub use services::{BUILT_IN, BuiltIn};

/// How often the nodes are looked at.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a cluster may take to elect its first leader.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a cluster until it is told to stop.
///
/// # Errors
/// Something is in the way: a port, the directory, a node that cannot start.
pub fn run(options: &Options) -> Outcome {
    let memory;
    let dir = match &options.data_dir {
        Some(dir) => dir,
        None => {
            memory = MemoryDir::create()?;
            &memory.path
        }
    };
    let mut plan = Plan::new(options, dir.clone())?;
    let is_stored = plan.load_shape(options)?;
    let wanted: Vec<u16> = plan.nodes.iter().map(|node| node.peer_port).collect();
    plan.reserve_ports(is_stored)?;
    let moved = plan.nodes.iter().find(|node| is_stored && !wanted.contains(&node.peer_port)).cloned();
    plan.choose_named_ports(options)?;
    if !is_stored {
        plan.store_shape(options)?;
    }
    block_on(Box::pin(supervise(plan, moved, options)))
}

/// `moved` is the node, if any, whose peer port differs from the one in the list of members.
async fn supervise(plan: Plan, mut moved: Option<NodePlan>, options: &Options) -> Outcome {
    let restart = options.restarts;
    let mut run_file = RunFile::create(&plan.dir)?;
    let mut stop = shutdown_requested(false);
    let mut board = Board::new(&plan);
    let mut nodes = Nodes::start(plan)?;
    let mut demo = None;
    let started = Instant::now();
    let mut looks = tokio::time::interval(LOOK_INTERVAL);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            why = &mut stop => {
                board.say(&format!("{why}: stopping {}", nodes.plan().count()));
                break;
            }
            _ = looks.tick() => {}
        }
        let now = Instant::now();
        for death in nodes.reap(now, restart) {
            // A script may have found a node ready, and killed it, before the table is shown.
            if !(board.shown() || restart && death.was_stopped) {
                return Err(not_started(&nodes, death));
            }
            board.death(&nodes, &death, restart);
        }
        for index in nodes.restart_due(now)? {
            board.restarted(&nodes, index);
        }
        if !nodes.any_left() {
            let again =
                if options.data_dir.is_none() { "althing dev" } else { "althing dev   (the data was kept)" };
            return Err(Failure::new("all nodes have exited").next(again));
        }
        if board.shown() {
            run_file.update(&nodes)?;
        }
        board.look(&nodes).await;
        if !board.has_formed() && started.elapsed() > START_TIMEOUT {
            return Err(no_leader(&nodes));
        }
        if let Some(node) = moved.take_if(|_| board.shown())
            && let Err(failure) = moved_peers::publish(nodes.plan(), &node, options).await
        {
            output::warning(format_args!(
                "`members` and `upgrade` keep the old peer port of {}, so restart `dev` once that is free: {failure}",
                node.name
            ));
        }
        if options.demo && board.shown() {
            demo.get_or_insert_with(|| Demo::start(nodes.plan()));
        }
    }
    drop(run_file);
    if let Some(demo) = demo {
        demo.stop().await;
    }
    // On another thread: our own connections to the nodes must go on to be closed in good order.
    let killed = tokio::task::spawn_blocking(|| nodes.stop()).await.map_err(Failure::new)?;
    for name in killed {
        board.say(&format!("{name} did not stop in time and was killed"));
    }
    board.say("stopped");
    Ok(())
}

fn not_started(nodes: &Nodes, death: nodes::Death) -> Failure {
    let node = &nodes.plan().nodes[death.index];
    Failure::new(format_args!("{} did not start: {}", node.name, death.how))
        .next(format_args!("tail {}", shell_word(node.log.display())))
}

fn no_leader(nodes: &Nodes) -> Failure {
    let log = &nodes.plan().nodes[0].log;
    Failure::new(format_args!("no leader was elected within {} s", START_TIMEOUT.as_secs()))
        .next(format_args!("tail {}", shell_word(log.display())))
}
