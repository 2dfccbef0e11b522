//! Where the key for S3 comes from. `AWS_SHARED_CREDENTIALS_FILE` is read for each request, so its key can change without a restart.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use tonic::async_trait;

use crate::credential_process::CredentialProcess;
use crate::error::Cause;
use crate::variables::variable;
use crate::{DestinationError, Result};

/// Signs the requests for which the variables name neither a key nor a role.
#[derive(Clone, Debug)]
pub(crate) enum Credentials {
    File(Arc<CredentialsFile>),
    /// Each request fails before it is sent.
    Missing,
}

#[derive(Debug)]
pub(crate) struct CredentialsFile {
    path: PathBuf,
    profile: String,
    process: CredentialProcess,
}

/// What a section of the file holds.
#[derive(Debug)]
enum Profile {
    Key(AwsCredential),
    /// A command that prints the key.
    Process(String),
}

#[derive(Debug, thiserror::Error)]
enum ProfileError {
    #[error("the section [{profile}] has no {name}")]
    Missing { profile: String, name: &'static str },
    #[error("{0} has a space, or a character that is not printable ASCII")]
    Malformed(&'static str),
}

impl Credentials {
    pub(crate) fn from_env() -> Credentials {
        match std::env::var_os("AWS_SHARED_CREDENTIALS_FILE").filter(|path| !path.is_empty()) {
            Some(path) => {
                Credentials::in_file(path.into(), variable("AWS_PROFILE").as_deref().unwrap_or("default"))
            }
            None => Credentials::Missing,
        }
    }

    /// Reads the file, and runs no command.
    pub(crate) fn check(&self) -> Result<()> {
        self.file()?.read().map(drop)
    }

    pub(crate) async fn key(&self) -> Result<Arc<AwsCredential>> {
        let file = self.file()?;
        let reader = file.clone();
        let read = supervisor::spawn_blocking(move || reader.read()).await;
        match read.map_err(|error| file.unusable(error))?? {
            Profile::Key(key) => Ok(Arc::new(key)),
            Profile::Process(command) => {
                file.process.key(&command).await.map_err(|error| file.unusable(error))
            }
        }
    }

    fn in_file(path: PathBuf, profile: &str) -> Credentials {
        let process = CredentialProcess::default();
        Credentials::File(Arc::new(CredentialsFile { path, profile: profile.to_owned(), process }))
    }

    fn file(&self) -> Result<&Arc<CredentialsFile>> {
        match self {
            Credentials::File(file) => Ok(file),
            Credentials::Missing => Err(DestinationError::NoCredentials),
        }
    }
}

#[async_trait]
impl CredentialProvider for Credentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.key().await.map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}

impl CredentialsFile {
    fn read(&self) -> Result<Profile> {
        let text = std::fs::read_to_string(&self.path).map_err(|error| self.unusable(error))?;
        parse(&text, &self.profile).map_err(|error| self.unusable(error))
    }

    fn unusable(&self, cause: impl Into<Cause>) -> DestinationError {
        DestinationError::Credentials { path: self.path.clone(), source: cause.into() }
    }
}

fn parse(text: &str, profile: &str) -> Result<Profile, ProfileError> {
    let is_heading = |line: &str| {
        line.strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
            .is_some_and(|(it, _)| it.trim() == profile)
    };
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let section =
        lines.skip_while(|line| !is_heading(line)).skip(1).take_while(|line| !line.starts_with('['));
    let values: BTreeMap<_, _> = section
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim()))
        .collect();
    if let (Some(command), None) = (values.get("credential_process"), values.get("aws_access_key_id")) {
        return Ok(Profile::Process((*command).to_owned()));
    }
    // The S3 client panics on a value that cannot be in a header.
    let optional = |name: &'static str| match values.get(name).filter(|value| !value.is_empty()) {
        Some(value) if !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err(ProfileError::Malformed(name))
        }
        value => Ok(value.map(|value| (*value).to_owned())),
    };
    let required =
        |name| optional(name)?.ok_or_else(|| ProfileError::Missing { profile: profile.to_owned(), name });
    Ok(Profile::Key(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: optional("aws_session_token")?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_request_gets_the_key_that_the_file_has_then() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("credentials");
        let file = Credentials::in_file(path.clone(), "b");
        assert!(matches!(file.key().await, Err(DestinationError::Credentials { .. })));
        for id in ["old", "new"] {
            let text = format!(
                "[a]\naws_session_token=t\n[b]\r\naws_access_key_id = {id}\r\naws_secret_access_key=s="
            );
            std::fs::write(&path, text).unwrap();
            let key = file.get_credential().await.unwrap();
            assert_eq!((&*key.key_id, &*key.secret_key, &key.token), (id, "s=", &None));
        }
        let printed = r#"{"Version": 1, "AccessKeyId": "printed", "SecretAccessKey": "s="}"#;
        std::fs::write(&path, format!("[b]\ncredential_process = echo '{printed}'")).unwrap();
        assert_eq!(file.key().await.unwrap().key_id, "printed");
    }

    #[test]
    fn an_error_names_the_setting_and_not_its_value() {
        let error = |text| parse(text, "a").unwrap_err().to_string();
        assert_eq!(error("[a]\n[b]\naws_access_key_id=id"), "the section [a] has no aws_access_key_id");
        assert_eq!(
            error("[a]\naws_access_key_id=id\naws_secret_access_key=top secret"),
            "aws_secret_access_key has a space, or a character that is not printable ASCII"
        );
    }
}
