//! The key in `AWS_SHARED_CREDENTIALS_FILE`. The file is read for each request, so the key can change without a restart.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use tonic::async_trait;

use crate::error::Cause;
use crate::variables::variable;
use crate::{DestinationError, Result};

#[derive(Clone, Debug)]
pub(crate) struct CredentialsFile {
    path: PathBuf,
    profile: String,
}

#[derive(Debug, thiserror::Error)]
enum ProfileError {
    #[error("the section [{profile}] has no {name}")]
    Missing { profile: String, name: &'static str },
    #[error("{0} has a space, or a character that is not printable ASCII")]
    Malformed(&'static str),
}

impl CredentialsFile {
    pub(crate) fn from_env() -> Option<CredentialsFile> {
        let path = std::env::var_os("AWS_SHARED_CREDENTIALS_FILE").filter(|path| !path.is_empty())?.into();
        let profile = variable("AWS_PROFILE");
        Some(CredentialsFile { path, profile: profile.unwrap_or_else(|| "default".to_owned()) })
    }

    pub(crate) fn read(&self) -> Result<AwsCredential> {
        let unusable = |source: Cause| DestinationError::Credentials { path: self.path.clone(), source };
        let text = std::fs::read_to_string(&self.path).map_err(|error| unusable(error.into()))?;
        parse(&text, &self.profile).map_err(|error| unusable(error.into()))
    }
}

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let file = self.clone();
        let read = supervisor::spawn_blocking(move || file.read()).await?;
        read.map(Arc::new).map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}

fn parse(text: &str, profile: &str) -> Result<AwsCredential, ProfileError> {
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
    // The S3 client panics on a value that cannot be in a header.
    let optional = |name: &'static str| match values.get(name).filter(|value| !value.is_empty()) {
        Some(value) if !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err(ProfileError::Malformed(name))
        }
        value => Ok(value.map(|value| (*value).to_owned())),
    };
    let required =
        |name| optional(name)?.ok_or_else(|| ProfileError::Missing { profile: profile.to_owned(), name });
    Ok(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: optional("aws_session_token")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_request_gets_the_key_that_the_file_has_then() {
        let directory = tempfile::tempdir().unwrap();
        let file = CredentialsFile { path: directory.path().join("credentials"), profile: "b".to_owned() };
        for id in ["old", "new"] {
            let text = format!(
                "[a]\naws_session_token=t\n[b]\r\naws_access_key_id = {id}\r\naws_secret_access_key=s="
            );
            std::fs::write(&file.path, text).unwrap();
            let key = file.get_credential().await.unwrap();
            assert_eq!((&*key.key_id, &*key.secret_key, &key.token), (id, "s=", &None));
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
