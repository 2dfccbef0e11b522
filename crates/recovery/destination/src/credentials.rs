//! Where the key for S3 comes from. A profile's files are read for each request, so its key can change without a restart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use secret::Secret;
use service_kit::Outbound;
use tonic::async_trait;

use crate::container::ContainerAgent;
use crate::credential_process::CredentialProcess;
use crate::error::Cause;
use crate::variables::variable;
use crate::{DestinationError, Result};

const KEY_ID: &str = "aws_access_key_id";

/// Signs the requests for which the S3 client finds no key itself.
#[derive(Clone, Debug)]
pub(crate) enum Credentials {
    File(Arc<CredentialsFile>),
    Container(Arc<ContainerAgent>),
    /// Each request fails before it is sent.
    Missing,
}

#[derive(Debug)]
pub(crate) struct CredentialsFile {
    path: PathBuf,
    /// It is read if `path` says nothing about the profile's key.
    fallback: Option<PathBuf>,
    profile: String,
    process: CredentialProcess,
}

/// What a section of the file holds.
#[derive(Debug)]
enum Profile {
    Key(AwsCredential),
    /// A command that prints the key.
    Process(Secret),
}

#[derive(Debug, thiserror::Error)]
enum ProfileError {
    #[error("the section [{profile}] has no {name}")]
    Missing { profile: String, name: &'static str },
    #[error("{0} has a space, or a character that is not printable ASCII")]
    Malformed(&'static str),
}

impl Credentials {
    pub(crate) fn from_env(outbound: &Outbound) -> Credentials {
        let path = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        let agent = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI");
        // A configuration file often has only a region, so it comes last.
        match (path("AWS_SHARED_CREDENTIALS_FILE"), agent, path("AWS_CONFIG_FILE")) {
            (Some(shared), _, config) => Credentials::in_files(shared, config, &profile),
            (None, Some(url), _) => {
                let token = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN");
                Credentials::Container(Arc::new(ContainerAgent::new(url, token, outbound.clone())))
            }
            (None, None, Some(config)) => Credentials::in_files(config, None, &profile),
            (None, None, None) => Credentials::Missing,
        }
    }

    /// Reads the files. It runs no command, and sends no request.
    pub(crate) fn check(&self) -> Result<()> {
        match self {
            Credentials::File(file) => file.read().map(drop),
            Credentials::Container(_) => Ok(()),
            Credentials::Missing => Err(DestinationError::NoCredentials),
        }
    }

    pub(crate) async fn key(&self) -> Result<Arc<AwsCredential>> {
        let file = match self {
            Credentials::File(file) => file,
            Credentials::Container(agent) => {
                return agent
                    .key()
                    .await
                    .map_err(|error| DestinationError::ContainerCredentials { source: error.into() });
            }
            Credentials::Missing => return Err(DestinationError::NoCredentials),
        };
        let reader = file.clone();
        let read = supervisor::spawn_blocking(move || reader.read()).await;
        match read.map_err(|error| unusable(&file.path, error))?? {
            (Profile::Key(key), _) => Ok(Arc::new(key)),
            (Profile::Process(command), path) => {
                file.process.key(command.expose()).await.map_err(|error| unusable(&path, error))
            }
        }
    }

    fn in_files(path: PathBuf, fallback: Option<PathBuf>, profile: &str) -> Credentials {
        let process = CredentialProcess::default();
        Credentials::File(Arc::new(CredentialsFile { path, fallback, profile: profile.to_owned(), process }))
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
    /// Also returns the file that has the profile. If neither has, the error is about the first.
    fn read(&self) -> Result<(Profile, PathBuf)> {
        let failure = match std::fs::read_to_string(&self.path).map(|text| parse(&text, &self.profile)) {
            Ok(Ok(profile)) => return Ok((profile, self.path.clone())),
            Ok(Err(error @ ProfileError::Missing { name: KEY_ID, .. })) => unusable(&self.path, error),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => unusable(&self.path, error),
            Ok(Err(error)) => return Err(unusable(&self.path, error)),
            Err(error) => return Err(unusable(&self.path, error)),
        };
        let Some(path) = &self.fallback else { return Err(failure) };
        match std::fs::read_to_string(path).map(|text| parse(&text, &self.profile)) {
            Ok(Ok(profile)) => Ok((profile, path.clone())),
            Ok(Err(ProfileError::Missing { name: KEY_ID, .. })) | Err(_) => Err(failure),
            Ok(Err(error)) => Err(unusable(path, error)),
        }
    }
}

fn unusable(path: &Path, cause: impl Into<Cause>) -> DestinationError {
    DestinationError::Credentials { path: path.to_owned(), source: cause.into() }
}

fn parse(text: &str, profile: &str) -> Result<Profile, ProfileError> {
    // A configuration file writes `[profile NAME]`.
    let is_named =
        |name: &str| name == profile || name.strip_prefix("profile ").map(str::trim) == Some(profile);
    let is_heading = |line: &str| {
        line.strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
            .is_some_and(|(it, _)| is_named(it.trim()))
    };
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let section =
        lines.skip_while(|line| !is_heading(line)).skip(1).take_while(|line| !line.starts_with('['));
    let values: BTreeMap<_, _> = section
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim()))
        .collect();
    if let (Some(command), None) = (values.get("credential_process"), values.get(KEY_ID)) {
        return Ok(Profile::Process((*command).into()));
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
        key_id: required(KEY_ID)?,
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
        let file = Credentials::in_files(path.clone(), None, "b");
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

    #[tokio::test]
    async fn the_configuration_file_serves_a_profile_that_the_other_lacks() {
        let directory = tempfile::tempdir().unwrap();
        let [shared, config] = ["credentials", "config"].map(|name| directory.path().join(name));
        let files = Credentials::in_files(shared.clone(), Some(config.clone()), "b");
        let section =
            |name: &str| format!("[{name}]\naws_access_key_id={}\naws_secret_access_key=s\n", name.len());
        std::fs::write(&config, section("sso-session b") + &section("profile b")).unwrap();
        assert_eq!(files.key().await.unwrap().key_id, "9");
        for (name, id) in [("a", "9"), ("b", "1")] {
            std::fs::write(&shared, section(name)).unwrap();
            assert_eq!(files.key().await.unwrap().key_id, id);
        }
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
