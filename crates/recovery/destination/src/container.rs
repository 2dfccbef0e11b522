//! The key from `AWS_CONTAINER_CREDENTIALS_FULL_URI`, where the S3 client cannot fetch it: that takes its token only from a file.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, header};
use object_store::aws::AwsCredential;
use secret::{Secret, SecretUrl};
use service_kit::{Outbound, OutboundError};

use crate::issued_key::{FieldError, IssuedKey, KeyCache};

const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct ContainerAgent {
    url: SecretUrl,
    /// `AWS_CONTAINER_AUTHORIZATION_TOKEN`.
    token: Option<Secret>,
    outbound: Outbound,
    cache: KeyCache,
}

/// It quotes neither the token nor the answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AgentError {
    #[error("the URI or AWS_CONTAINER_AUTHORIZATION_TOKEN is malformed")]
    Request(#[from] http::Error),
    #[error(transparent)]
    Exchange(#[from] OutboundError),
    #[error("it answers {0}")]
    Status(StatusCode),
    #[error("its answer is not JSON")]
    Syntax(#[from] serde_json::Error),
    #[error("its answer has {0}")]
    Field(FieldError),
}

impl ContainerAgent {
    pub(crate) fn new(url: String, token: Option<String>, outbound: Outbound) -> ContainerAgent {
        ContainerAgent {
            url: url.into(),
            token: token.map(Secret::new),
            outbound,
            cache: KeyCache::default(),
        }
    }

    pub(crate) async fn key(&self) -> Result<Arc<AwsCredential>, AgentError> {
        self.cache.key(self.url.expose(), self.fetch()).await
    }

    async fn fetch(&self) -> Result<IssuedKey, AgentError> {
        let mut request = Request::get(self.url.expose());
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, token.expose());
        }
        let request = request.body(Bytes::new())?;
        let response = self.outbound.http(request, TIMEOUT).await?;
        if response.status() != StatusCode::OK {
            return Err(AgentError::Status(response.status()));
        }
        IssuedKey::of_json(&serde_json::from_slice(response.body())?, "Token").map_err(AgentError::Field)
    }
}

impl std::fmt::Debug for ContainerAgent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ContainerAgent").field("url", &self.url).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use service_kit::AllowList;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_agent_gets_the_token_and_is_asked_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/key", listener.local_addr().unwrap());
        let agent =
            ContainerAgent::new(url, Some("Basic abc".to_owned()), Outbound::new(AllowList::everything()));
        let serve = async move {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let body = r#"{"AccessKeyId": "i", "SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"}"#;
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).await.unwrap();
            head
        };
        let (key, head) = tokio::join!(agent.key(), serve);
        assert!(head.starts_with("GET /key ") && head.contains("authorization: Basic abc\r\n"), "{head}");
        let key = key.unwrap();
        assert_eq!(key.token.as_deref(), Some("t"));
        assert!(Arc::ptr_eq(&key, &agent.key().await.unwrap()));
    }
}
