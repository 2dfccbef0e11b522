//! A profile's `credential_process`: a command that prints a key as JSON.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use object_store::aws::AwsCredential;
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

const TIME_LIMIT: Duration = Duration::from_secs(60);
/// A key is used for half of its remaining life, and never for longer than this.
const REUSE_MAX: Duration = Duration::from_secs(900);
/// For a key whose expiry is not given in UTC.
const REUSE_IF_UNKNOWN: Duration = Duration::from_secs(60);

/// Runs one command at a time, and keeps its key.
#[derive(Debug, Default)]
pub(crate) struct CredentialProcess(Mutex<Option<Issued>>);

#[derive(Debug)]
struct Issued {
    command: String,
    key: Arc<AwsCredential>,
    renew_at: Instant,
}

/// It quotes neither the command nor its output, which may hold secrets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProcessError {
    #[error("cannot start credential_process")]
    Start(#[from] io::Error),
    #[error("credential_process has not ended within {} s", TIME_LIMIT.as_secs())]
    TimedOut,
    #[error("credential_process has failed ({0})")]
    Failed(ExitStatus),
    #[error("credential_process has not printed JSON")]
    Syntax(#[from] serde_json::Error),
    #[error("credential_process has printed no valid {0}")]
    Field(&'static str),
}

impl CredentialProcess {
    pub(crate) async fn key(&self, command: &str) -> Result<Arc<AwsCredential>, ProcessError> {
        let mut last = self.0.lock().await;
        if let Some(issued) = last.as_ref().filter(|it| it.command == command && Instant::now() < it.renew_at)
        {
            return Ok(issued.key.clone());
        }
        let printed = run(command).await?;
        let key = Arc::new(key_in(&printed)?);
        let renew_at = Instant::now() + reuse_of(&printed);
        *last = Some(Issued { command: command.to_owned(), key: key.clone(), renew_at });
        Ok(key)
    }
}

#[expect(clippy::disallowed_methods, reason = "no simulated member has an AWS profile")]
async fn run(command: &str) -> Result<Value, ProcessError> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(TIME_LIMIT, shell.output()).await.map_err(|_| ProcessError::TimedOut)??;
    if !output.status.success() {
        return Err(ProcessError::Failed(output.status));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn key_in(printed: &Value) -> Result<AwsCredential, ProcessError> {
    if printed["Version"] != 1 {
        return Err(ProcessError::Field("Version"));
    }
    // The S3 client panics on a value that cannot be in a header.
    let optional = |name: &'static str| match printed[name].as_str().filter(|text| !text.is_empty()) {
        Some(text) if !text.bytes().all(|byte| byte.is_ascii_graphic()) => Err(ProcessError::Field(name)),
        text => Ok(text.map(str::to_owned)),
    };
    let required = |name| optional(name)?.ok_or(ProcessError::Field(name));
    Ok(AwsCredential {
        key_id: required("AccessKeyId")?,
        secret_key: required("SecretAccessKey")?,
        token: optional("SessionToken")?,
    })
}

fn reuse_of(printed: &Value) -> Duration {
    match printed["Expiration"].as_str().map(|text| humantime::parse_rfc3339(&text.replace("+00:00", "Z"))) {
        Some(Ok(expiry)) => REUSE_MAX.min(expiry.duration_since(SystemTime::now()).unwrap_or_default() / 2),
        Some(Err(_)) => REUSE_IF_UNKNOWN,
        None => REUSE_MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_key_is_kept_unless_it_expires() {
        let process = CredentialProcess::default();
        for (year, is_kept) in [(2999, true), (2001, false)] {
            let command = format!(
                r#"echo '{{"Version": 1, "AccessKeyId": "i", "SecretAccessKey": "s", "Expiration": "{year}-01-01T00:00:00+00:00"}}'"#
            );
            let first = process.key(&command).await.unwrap();
            assert_eq!(Arc::ptr_eq(&first, &process.key(&command).await.unwrap()), is_kept, "{year}");
        }
    }

    #[tokio::test]
    async fn an_error_says_what_is_wrong_and_quotes_nothing() {
        for (command, expected) in [
            ("echo swordfish; exit 3", "has failed (exit status: 3)"),
            ("echo swordfish", "has not printed JSON"),
            ("echo []", "no valid Version"),
            (r#"echo '{"Version": 1, "AccessKeyId": "a swordfish"}'"#, "no valid AccessKeyId"),
        ] {
            let error = types::with_sources(&CredentialProcess::default().key(command).await.unwrap_err());
            assert!(error.contains(expected) && !error.contains("swordfish"), "{error}");
        }
    }
}
