//! Requests to the JSON gateway.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;

use super::answer::Answer;
use super::generate::Request;
use super::{ANSWER_TIMEOUT, Client};

/// A client of one port.
pub struct Gateway {
    port: u16,
}

impl Gateway {
    pub fn new(port: u16) -> Gateway {
        Gateway { port }
    }
}

impl Client for Gateway {
    fn send(&mut self, request: &Request, token: Option<&str>, silence: Duration) -> anyhow::Result<Answer> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let body = request.body.to_string();
        let authorization = token.map(|token| format!("Authorization: {token}\r\n")).unwrap_or_default();
        write!(
            stream,
            "POST /v3/{} HTTP/1.0\r\nHost: localhost\r\n{authorization}Content-Length: {}\r\n\r\n{body}",
            request.path,
            body.len()
        )?;
        let mut answer = Vec::new();
        // A watch does not end by itself.
        let is_watch = request.path == "watch";
        if is_watch {
            stream.peek(&mut [0]).with_context(|| format!("no answer to {request}"))?;
            stream.set_read_timeout(Some(silence))?;
        }
        let ended = stream.read_to_end(&mut answer);
        if !is_watch {
            ended.with_context(|| format!("no answer to {request}"))?;
        }
        let text = String::from_utf8_lossy(&answer);
        let (_, body) = text.split_once("\r\n\r\n").with_context(|| format!("no HTTP: {text}"))?;
        let values: Vec<Value> = serde_json::Deserializer::from_str(body)
            .into_iter()
            .take_while(Result::is_ok)
            .flatten()
            .collect();
        let values: Vec<Value> = values.into_iter().map(unwrapped).collect();
        match values
            .first()
            .and_then(|value| Some((value.get("message")?.as_str()?, value.get("code")?.as_i64()?)))
        {
            Some((text, code)) => Ok(Answer::refused(i32::try_from(code)?, text)),
            None => Ok(Answer::granted(request.path, values)),
        }
    }
}

/// Messages of a stream come as `{"result": …}`.
fn unwrapped(mut value: Value) -> Value {
    match value.get_mut("result") {
        Some(result) => result.take(),
        None => value,
    }
}
