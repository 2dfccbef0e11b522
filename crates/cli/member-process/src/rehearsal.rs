//! Whether a running member's configuration, and the files that it names, would still start it.
//!
//! Each request for the status runs this, so it leaves out the parts of `serve --check` that resolve names or visit every replica.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use built_in::Options;
use config::settings::Settings;
use config::{Config, flags};
use member::Rehearsal;
use os::BlockingCall;
use report::failure::Failure;
use types::sync::lock;

use crate::check::{check_listeners, check_logging, check_writable};

/// A file on a hung mount must not hold up the status for as long as its clients wait.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// `None` if a setting comes from a pipe or a device, which cannot be read twice.
pub fn of(settings: &Settings, running: &Config) -> Option<Rehearsal> {
    let named = flags::all().filter(|flag| flag.name.ends_with("-file")).map(|flag| settings.text(flag.name));
    let token_keys = settings.text("auth-token").split([',', '=']).skip(1);
    let mut files = named.chain(token_keys).chain(settings.file.as_deref()).map(Path::new);
    if files.any(|file| os::watched(file, Path::metadata).is_ok_and(|it| !it.is_file())) {
        return None;
    }
    let inputs = Arc::new((settings.sources(), running.clone()));
    let overdue = Mutex::new(None);
    Some(Box::new(move || {
        let inputs = inputs.clone();
        within_wait(&overdue, move || rehearse(&inputs.0.gather()?, &inputs.1))
    }))
}

/// Runs `rehearsal`, unless an earlier one is still `overdue`: each keeps a thread.
fn within_wait(
    overdue: &Mutex<Option<BlockingCall<Result<(), String>>>>,
    rehearsal: impl FnOnce() -> Result<(), Failure> + Send + 'static,
) -> Result<(), Failure> {
    let hung =
        || Failure::new("the file system of its configuration, or of a file that it names, does not answer");
    if lock(overdue).as_ref().is_some_and(|call| call.pending_for().is_some()) {
        return Err(hung());
    }
    let call = BlockingCall::start("rehearsal", || rehearsal().map_err(|failure| failure.what().to_owned()))
        .map_err(|error| Failure::new(format_args!("cannot start a thread: {error}")))?;
    let Some(outcome) = call.wait(WAIT_MAX) else {
        *lock(overdue) = Some(call);
        return Err(hung());
    };
    outcome.map_err(Failure::new)
}

fn rehearse(settings: &Settings, running: &Config) -> Result<(), Failure> {
    let config = config::check::restart(settings, running)?;
    let options = Options::from_settings(settings, &config)?;
    check_logging(settings)?;
    check_listeners(&config)?;
    check_writable(&config.data_dir.join("member/log"), &settings.cite("data-dir"))?;
    if config.ports.advertised_url(registry_gossip::LISTENER).is_some() {
        registry_gossip::keyring(options.gossip.key_file.as_deref(), Ipv4Addr::LOCALHOST.into())?;
    }
    if config.ports.advertised_url(built_in::options::gateway::NAME).is_some() {
        config::check::named_files(options.gateway.backend_tls)?;
    }
    Ok(())
}
