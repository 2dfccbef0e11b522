//! `althing deploy`: its flags, and the client by which it asks the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Cause, Client, authority, runtime};
use init::deploy::{Cluster, Login, Options};
use process_kit::block_on;

use crate::client::CredentialArgs;
use crate::client::can_stop::{self, CanStopArgs};
use crate::failure::{Failure, Outcome};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// `althing deploy`.
#[derive(Clone, Debug, clap::Args)]
pub struct DeployArgs {
    /// The members, on whose machines `ssh NAME` logs you in as root, or as a user with sudo [default: all]
    #[arg(value_name = "NAME")]
    members: Vec<String>,
    /// The directory that `althing init` has written
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// Show the differences and conflicts, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Overwrite changes that were made elsewhere, and skip the checks of CAs and of root's password
    #[arg(long)]
    force: bool,
    /// Restart the members one at a time, each once the cluster can do without it
    #[arg(long)]
    restart: bool,
    /// How long to wait for a member to be safe to stop, and for it to be ready again
    #[arg(long, value_name = "DURATION", default_value = "10m", requires = "restart", value_parser = crate::duration::parse)]
    wait: Duration,
}

/// Connects with the directory's endpoints and CA, and with any login or certificate that the user gives.
struct Connector(CredentialArgs);

/// Deploys the members.
///
/// # Errors
/// See [`init::deploy::run`].
pub fn run(credentials: CredentialArgs, args: &DeployArgs) -> Outcome {
    let options = Options {
        dir: &args.dir,
        members: &args.members,
        is_dry_run: args.dry_run,
        is_forced: args.force,
        restart: args.restart.then_some(args.wait),
    };
    init::deploy::run(&options, &Connector(credentials))
}

impl Connector {
    fn client(&self, login: &Login) -> Result<Client, Failure> {
        let is_secure = login.endpoints.iter().any(|endpoint| client::is_secure(endpoint));
        let mut credentials =
            CredentialArgs { cacert: is_secure.then(|| login.ca_file.clone()), ..self.0.clone() };
        if credentials.user.is_none() && login.root_password.is_some() {
            credentials.user = Some("root".to_owned());
            credentials.password = credentials.password.or_else(|| login.root_password.clone());
        }
        let endpoints = login.endpoints.iter().map(|it| authority(it)).collect::<Result<Vec<_>, _>>()?;
        Ok(Client::new(&endpoints, Arc::new(credentials.read(is_secure)?), false))
    }
}

impl Cluster for Connector {
    fn accepts_password(&self, login: &Login) -> Result<bool, Failure> {
        let client =
            Connector(CredentialArgs { user: None, password: None, ..self.0.clone() }).client(login)?;
        match runtime()?.block_on(client.live_channel()) {
            Ok(_) => Ok(true),
            Err(error) if error.cause == Cause::Credentials => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn has_restart_obstacle(&self, login: &Login) -> Result<bool, Failure> {
        let status = runtime()?.block_on(self.client(login)?.try_member_status())?;
        Ok(status.is_some_and(|status| !status.restart_obstacles.is_empty()))
    }

    fn await_can_stop(&self, login: &Login, member: &str, wait: Duration) -> Result<(), Failure> {
        let args = CanStopArgs { member: Some(member.to_owned()), wait: Some(wait), quorum_only: false };
        match block_on(Box::pin(can_stop::run(&self.client(login)?, &args))) {
            Err(failure) if failure.is_verdict() => {
                Err(Failure::new(format_args!("{member} was not restarted, because it cannot stop"))
                    .next("althing doctor"))
            }
            outcome => outcome,
        }
    }

    fn await_serving(&self, login: &Login, wait: Duration) -> Result<(), Failure> {
        let runtime = runtime()?;
        let client = self.client(login)?;
        let started = Instant::now();
        while let Err(error) = runtime.block_on(client.live_channel()) {
            if error.cause > Cause::Unavailable || started.elapsed() >= wait {
                return Err(error.into());
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        Ok(())
    }
}
