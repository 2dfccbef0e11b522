//! A counter under each kind of lock. One holder reads it and is paused beyond its lease; others increment it; then the first
//! one writes. The counter must equal the acknowledged increments, and without `--guard` it must not.

use std::thread;

use anyhow::{anyhow, bail, ensure};
use cluster::wait;

use super::holder::{Cli, Holder};

/// The options of the paused holder, and of the others. Readers do not exclude each other, so writers follow the reader.
const KINDS: [(&str, &str); 6] = [
    ("consensus", "consensus"),
    ("token", "token"),
    ("ticket", "ticket"),
    ("read", "write"),
    ("write", "write"),
    ("semaphore --permits 1", "semaphore --permits 1"),
];
const RIVALS: u64 = 2;

struct Count {
    acknowledged: u64,
    stored: u64,
}

pub fn run(cli: &Cli) -> anyhow::Result<()> {
    thread::scope(|scope| {
        let runs = KINDS
            .map(|kinds| [true, false].map(|is_guarded| scope.spawn(move || count(cli, kinds, is_guarded))));
        for ((kind, _), [guarded, unguarded]) in KINDS.into_iter().zip(runs) {
            let (guarded, unguarded) = (join(guarded)?, join(unguarded)?);
            println!(
                "{kind}: counter {} after {} increments; without the guard {} after {}",
                guarded.stored, guarded.acknowledged, unguarded.stored, unguarded.acknowledged
            );
            ensure!(guarded.stored == guarded.acknowledged, "{kind}: an increment was lost");
            ensure!(
                unguarded.stored < unguarded.acknowledged,
                "{kind}: the test does not notice a missing guard"
            );
        }
        Ok(())
    })
}

fn count(cli: &Cli, (kind, rival_kind): (&str, &str), is_guarded: bool) -> anyhow::Result<Count> {
    let name = format!("{}-{is_guarded}", kind.split(' ').next().unwrap_or(kind));
    let counter = format!("counters/{name}");
    let guard = if is_guarded { format!("--guard {name}:$ALTHING_LOCK_REVISION") } else { String::new() };
    let read = format!("n=$(\"$ALTHING\" get {counter})");
    let write = format!("\"$ALTHING\" put {counter} $((n + 1)) {guard}");
    cli.run(&["put", &counter, "0"])?;

    let lock = format!("{name} --ttl 4 --kind {kind}");
    let script = format!("{read} && echo read && read _ && {write} 2>&1");
    let mut paused = Holder::start(cli, &lock.split(' ').collect::<Vec<_>>(), &script)?;
    paused.line()?;
    paused.pause()?;

    let lock = format!("lock {name} --ttl 60 --kind {rival_kind} -- sh -c");
    let script = format!("{read} && {write}");
    let arguments: Vec<&str> = lock.split(' ').chain([script.as_str()]).collect();
    thread::scope(|scope| {
        let rivals: Vec<_> = (0..RIVALS).map(|_| scope.spawn(|| increment(cli, &arguments))).collect();
        rivals.into_iter().try_for_each(join)
    })?;

    paused.proceed()?;
    let late = match paused.line()? {
        line if line.starts_with("ok, revision") => 1,
        line if line.contains("does not hold") => 0,
        line => bail!("the paused holder of {name} said: {line}"),
    };
    Ok(Count { acknowledged: RIVALS + late, stored: cli.run(&["get", &counter])?.trim().parse()? })
}

/// A token is refused while it is held, so this asks again.
fn increment(cli: &Cli, arguments: &[&str]) -> anyhow::Result<()> {
    wait::until("the lock is free", || match cli.run(arguments) {
        Err(error) if error.to_string().contains("is held") => Ok(false),
        result => result.map(|_| true),
    })
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().map_err(|_| anyhow!("a thread panicked"))?
}
