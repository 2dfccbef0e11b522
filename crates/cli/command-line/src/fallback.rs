//! The flags of `althing fallback`. The crate `migrate` does the work.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use client::Client;
use migrate::fallback::{self, Access, Login};
use report::failure::{Failure, Outcome};
use secret::{Secret, SecretUrl};

use crate::import::SourceLogin;

/// `althing fallback`.
#[derive(Clone, Debug, Subcommand)]
pub enum FallbackCommand {
    /// Make a Redis server follow the keyspace, and suspend its Sentinels' failover
    Set {
        #[command(flatten)]
        server: ServerArgs,
        /// Save the server's data in this new RDB file, and replace it even if it has writes that the keyspace lacks
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
        /// How the server logs in to the keyspace; `:` is no login [default: the login for the server]
        #[arg(long, value_name = "[USER]:PASSWORD", env = "ALTHING_FOLLOWER_LOGIN", hide_env_values = true)]
        follower_login: Option<Secret>,
    },
    /// Check that the fallback has confirmed every write
    #[command(
        after_help = "Exit status: 0 if it is current, 3 if it is not, 1 if there is none or the cluster does not answer."
    )]
    Status,
    /// Go back: compare, make the keyspace read-only, and promote the fallback
    Switch {
        #[command(flatten)]
        server: ServerArgs,
        /// Switch even if the server lacks writes, or the cluster is lost
        #[arg(long)]
        force: bool,
    },
    /// Disconnect and forget the fallback, which keeps its data
    Remove {
        /// After a switch, let the keyspace take writes again, without those that the server has taken since
        #[arg(long)]
        reopen: bool,
    },
}

/// The fallback server.
#[derive(Clone, Debug, Args)]
pub struct ServerArgs {
    /// redis://[[USER]:PASSWORD@]HOST[:PORT], or rediss:// for TLS
    #[arg(value_name = "URL")]
    url: SecretUrl,
    /// The login for the server's Sentinels, if they need one
    #[arg(long, value_name = "[USER]:PASSWORD", env = "ALTHING_SENTINEL_LOGIN", hide_env_values = true)]
    sentinel_login: Option<Secret>,
    #[command(flatten)]
    login: SourceLogin,
}

/// Runs the command on the client's keyspace, or on `redis`.
///
/// # Errors
/// As for the functions of [`fallback`].
pub async fn run(client: &Client, command: &FallbackCommand) -> Outcome {
    match command {
        FallbackCommand::Set { server, save, follower_login } => {
            fallback::set(
                client,
                &server.access()?,
                follower_login.as_ref().map(parse_login),
                save.as_deref(),
            )
            .await
        }
        FallbackCommand::Status => fallback::status(client).await,
        FallbackCommand::Switch { server, force } => {
            fallback::switch(client, &server.access()?, *force).await
        }
        FallbackCommand::Remove { reopen } => fallback::remove(client, *reopen).await,
    }
}

impl ServerArgs {
    fn access(&self) -> Result<Access, Failure> {
        if !migrate::is_redis_url(self.url.expose()) {
            return Err(Failure::new("the URL must begin with redis:// or rediss://"));
        }
        let sentinel_login = self.sentinel_login.as_ref().map(parse_login).unwrap_or_default();
        Ok(Access {
            url: self.url.clone(),
            credentials: self.login.credentials(self.url.expose())?,
            sentinel_login,
        })
    }
}

fn parse_login(text: &Secret) -> Login {
    text.expose()
        .splitn(2, ':')
        .filter(|part| !part.is_empty())
        .map(|part| Secret::new(part.into()))
        .collect()
}
