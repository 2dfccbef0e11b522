//! Advises the import that the source has been seen to allow.

use migrate::{Endpoint, RedisPlan, RedisWayIn};
use report::escape::shell_word;

use crate::assessment::{Assessment, Finding};

/// Of the findings that explain the advice.
pub(crate) const KIND: &str = "import";

pub(super) async fn give(endpoint: &Endpoint, keyspace: &str, plan: &RedisPlan, assessment: &mut Assessment) {
    let follow = format!("--follow {}", url(endpoint));
    let arguments = match RedisWayIn::find(endpoint).await {
        Ok(RedisWayIn::Fenced) => format!("--follow --fence-source {}", url(endpoint)),
        Ok(RedisWayIn::Unfenced(why)) => {
            let detail =
                format!("stop the writers for the cut-over, because the source cannot be fenced: {why}");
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
            assessment.not_seen(format_args!("whether the source allows the import: {error}"));
            follow
        }
    };
    assessment.commands.push(format!("althing import --keyspace {keyspace} {arguments}"));
}

/// With placeholders for the login.
fn url(endpoint: &Endpoint) -> String {
    let scheme = if endpoint.is_secure() { "rediss" } else { "redis" };
    let login = ["", ":PASSWORD@", "USER:PASSWORD@"][endpoint.login.len()];
    shell_word(format_args!("{scheme}://{login}{endpoint}"))
}
