//! Advises the import that the source has been seen to allow, and rehearses it.

use migrate::{Endpoint, RedisPlan, RedisWayIn};
use report::escape::shell_word;
use report::failure::Failure;

use crate::assessment::{Assessment, Finding};

/// Of the findings that explain the advice.
const KIND: &str = "import";

pub(super) async fn give(endpoint: &Endpoint, keyspace: &str, plan: &RedisPlan, assessment: &mut Assessment) {
    let follow = format!("--follow {}", url(endpoint));
    let way = RedisWayIn::find(endpoint).await;
    // A blocker may be just what the rehearsal would fail at.
    if let (Ok(way), true) = (&way, assessment.blockers.is_empty()) {
        rehearse(way, endpoint, assessment).await;
    }
    if endpoint.login.last().is_some_and(|password| is_token(password.expose())) {
        let detail =
            "it looks like a token that expires, and the import has to log in again until its cut-over";
        assessment.warn(Finding::new(KIND, "password", detail));
    }
    let arguments = match way {
        Ok(RedisWayIn::Fenced) => follow,
        Ok(RedisWayIn::Unfenced(why)) => {
            let detail = format!(
                "stop the writers for the cut-over, because the source cannot be paused and fenced: {why}"
            );
            assessment.warn(Finding::new(KIND, "without a fence", detail));
            follow
        }
        Ok(RedisWayIn::Scan(why)) => {
            let detail =
                format!("stop the writers for the cut-over, which reads every key again, because {why}");
            assessment.warn(Finding::new(KIND, "by SCAN and DUMP", detail));
            follow
        }
        Ok(RedisWayIn::Once(why)) => {
            let detail =
                format!("name the primary instead, or stop the writers for the whole copy, because {why}");
            assessment.warn(Finding::new(KIND, "without --follow", detail));
            url(endpoint)
        }
        Ok(RedisWayIn::Files(why)) => {
            let detail = format!(
                "stop the writers, export an RDB file of each shard, and add the plan's users and settings yourself, because {why}"
            );
            assessment.warn(Finding::new(KIND, "from files", detail));
            let RedisPlan { shards, quota_bytes, .. } = plan;
            // A member creates the keyspace with the model's name.
            assessment.commands.push(match keyspace {
                redis_store::MODEL => format!("althing keyspace update {keyspace} --quota {quota_bytes}"),
                _ => format!(
                    "althing keyspace create {keyspace} --model redis --shards {shards} --quota {quota_bytes}"
                ),
            });
            "RDB_FILES".to_owned()
        }
        Err(error) => {
            assessment.errors.push(Failure::new(format_args!("cannot try the import: {error}")));
            follow
        }
    };
    assessment.commands.push(format!("althing import --keyspace {keyspace} {arguments}"));
}

async fn rehearse(way: &RedisWayIn, endpoint: &Endpoint, assessment: &mut Assessment) {
    match way.rehearse(endpoint).await {
        Ok(rehearsed) => {
            if !rehearsed.caveats.is_empty() {
                assessment.warn(Finding::new(
                    KIND,
                    "rehearsal",
                    Vec::from_iter(rehearsed.caveats).join("; "),
                ));
            }
            rehearsed.skipped.into_iter().for_each(|what| assessment.not_seen(what));
        }
        Err(failure) => assessment.errors.push(failure),
    }
}

/// A presigned request of AWS IAM, or a JSON Web Token such as those of Microsoft Entra ID.
fn is_token(password: &[u8]) -> bool {
    let text = String::from_utf8_lossy(password);
    text.contains("X-Amz-Expires=") || (text.starts_with("eyJ") && text.split('.').count() == 3)
}

/// With placeholders for the login.
fn url(endpoint: &Endpoint) -> String {
    let scheme = if endpoint.is_secure() { "rediss" } else { "redis" };
    let login = ["", ":PASSWORD@", "USER:PASSWORD@"][endpoint.login.len()];
    shell_word(format_args!("{scheme}://{login}{endpoint}"))
}
