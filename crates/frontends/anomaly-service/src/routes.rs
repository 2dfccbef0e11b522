//! `GET /althing/v1/anomalies`, and the series on `/metrics`.

use std::collections::BTreeMap;
use std::sync::Arc;

use anomaly_core::{Cause, EVENTS_MAX};
use http::Request;
use service_kit::{ApiError, Identity, Route, json};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Outcome, handler};

use crate::messages::EventList;
use crate::openapi;
use crate::state::{Monitor, now_ms};

/// Where the events are listed.
pub const PATH: &str = "/althing/v1/anomalies";

const LIMIT_DEFAULT: usize = 100;
/// Rounds in which one request fetches events that this member lacks. The next request goes on from there.
const ROUNDS_MAX: usize = 3;

impl Collector for Monitor {
    fn write_metrics(&self, text: &mut Text) {
        let state = self.state();
        let mut open = BTreeMap::new();
        state
            .log
            .open()
            .filter(|event| !state.silences.covers(now_ms(), event))
            .for_each(|event| *open.entry(event.cause).or_default() += 1);
        let mut family = |name, kind, help, counts: &BTreeMap<Cause, u64>| {
            text.family(name, kind, help);
            // Every cause from the start: `increase` does not see the first sample of a series.
            for (cause, cause_name) in Cause::ALL {
                let labels = format!("kind=\"{}\",cause=\"{cause_name}\"", cause.kind().name());
                text.sample(name, &labels, counts.get(&cause).copied().unwrap_or(0));
            }
        };
        family(
            "althing_anomaly_events_total",
            "counter",
            "Events that this member has opened.",
            &state.opened,
        );
        family(
            "althing_anomaly_events_open",
            "gauge",
            "The cluster's ongoing events, without silenced ones.",
            &open,
        );
        text.counter(
            "althing_anomaly_leader_changes_total",
            "Changes of the leader of `default` that no planned stop explains.",
            state.unplanned_leader_changes,
        );
        text.counter(
            "althing_anomaly_dropped_records_total",
            "Logins, denials and reads that came too fast for intrusion detection.",
            self.host.users().access_log().dropped(),
        );
    }
}

impl Monitor {
    /// The API: the monitoring role may list events, and `root` may silence them.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let refuse = async |(), _, request| Err(ApiError::method_not_allowed(&request));
        let [silence, unsilence] = self.silence_routes();
        vec![
            silence,
            unsilence,
            Route::get(
                PATH,
                Access::Role(service_kit::MONITORING_ROLE),
                Some(openapi::list_anomalies()),
                handler(self, Monitor::list),
            ),
            Route::any(PATH, Access::Role(service_kit::MONITORING_ROLE), handler(&(), refuse)),
        ]
    }

    async fn list(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let limit = json::query(&request, "limit").map_or(Ok(LIMIT_DEFAULT), |text| parse_limit(&text))?;
        let mut round = self.refresh().await;
        for _ in 1..ROUNDS_MAX {
            if round.has_more {
                round = self.refresh().await;
            }
        }
        let state = self.state();
        let events: Vec<_> = state.log.events().iter().rev().take(limit).cloned().collect();
        let covered = events.iter().filter(|event| state.silences.covers(now_ms(), event));
        Ok(json::ok(&EventList {
            silenced: covered.map(|event| event.id.clone()).collect(),
            silences: state.silences.active(now_ms()).cloned().collect(),
            unanswered: round.unanswered.into_values().collect(),
            events,
        }))
    }
}

fn parse_limit(text: &str) -> Result<usize, ApiError> {
    let limit = text.parse().ok().filter(|limit| (1..=EVENTS_MAX).contains(limit));
    limit.ok_or_else(|| ApiError::invalid(format_args!("limit must be a number from 1 to {EVENTS_MAX}")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::{Method, StatusCode};
    use serde_json::Value;
    use service_kit::testing::{TestCluster, call};

    use super::*;

    #[sim_test::test]
    async fn a_silenced_event_is_listed_but_counted_only_when_its_silence_ends() {
        let cluster = TestCluster::start().await;
        let dir = tempfile::tempdir().unwrap();
        let monitor = Monitor::new(cluster.host.clone(), dir.path(), None);
        monitor.start_exchange();
        let table = cluster.table(monitor.routes());
        let add = async |cause: &str| {
            let body = serde_json::json!({ "cause": cause, "subject": "10.0.0.7", "duration_ms": 600_000 });
            call(table.clone(), Method::POST, crate::SILENCES_PATH, &body).await
        };
        let counts = || {
            let mut text = Text::default();
            monitor.write_metrics(&mut text);
            let text = text.finish();
            text.lines()
                .filter_map(|line| Some(line.split_once("failed_logins\"} ")?.1.to_owned()))
                .collect::<Vec<_>>()
        };
        assert_eq!(add("failed_login").await.0, StatusCode::BAD_REQUEST);
        let (_, silence) = add("failed_logins").await;
        for (host, user) in [(7, "ann"), (8, "bob")].repeat(5) {
            monitor.state().observer.intrusions.login_failed(now_ms(), [10, 0, 0, host].into(), Some(user));
        }
        monitor.news.notify_one();
        while monitor.state().log.events().len() < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let (_, list) = call(table.clone(), Method::GET, PATH, &Value::Null).await;
        assert_eq!((list["silenced"].as_array().unwrap().len(), &list["silences"][0]), (1, &silence));
        assert_eq!(counts(), ["1", "1"], "only the other address");
        let active_after_restart =
            || Monitor::new(cluster.host.clone(), dir.path(), None).state().silences.active(now_ms()).count();
        assert_eq!(active_after_restart(), 1);

        let path = format!("{}/{}", crate::SILENCES_PATH, silence["id"].as_str().unwrap());
        for status in [StatusCode::OK, StatusCode::NOT_FOUND] {
            assert_eq!(call(table.clone(), Method::DELETE, &path, &Value::Null).await.0, status);
        }
        monitor.state().count_opened(now_ms());
        assert_eq!(counts(), ["2", "2"]);
        assert_eq!(active_after_restart(), 0);
    }

    #[sim_test::test]
    async fn a_burst_is_listed_and_counted_once_and_only_root_may_list() {
        let cluster = TestCluster::start().await;
        let dir = tempfile::tempdir().unwrap();
        let monitor = Monitor::new(cluster.host.clone(), dir.path(), None);
        monitor.start_exchange();
        let table = cluster.table(monitor.routes());
        let get = async |path: &str| call(table.clone(), Method::GET, path, &Value::Null).await;
        assert_eq!(get(PATH).await.1, serde_json::json!({ "events": [], "unanswered": [] }));
        assert_eq!(get(&format!("{PATH}?limit=0")).await.0, StatusCode::BAD_REQUEST);

        for _ in 0..5 {
            monitor.state().observer.intrusions.login_failed(now_ms(), [10, 0, 0, 7].into(), Some("root"));
        }
        monitor.news.notify_one();
        while monitor.state().log.events().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let (_, list) = get(PATH).await;
        assert_eq!(list["events"][0]["cause"], "failed_logins");
        assert_eq!(list["events"][0]["evidence"]["addresses"][0], "10.0.0.7");
        let mut text = Text::default();
        monitor.write_metrics(&mut text);
        assert!(
            text.finish()
                .contains("althing_anomaly_events_total{kind=\"intrusion\",cause=\"failed_logins\"} 1\n")
        );

        cluster.enable_authentication("alice", "/").await;
        assert_eq!(get(PATH).await.0, StatusCode::UNAUTHORIZED);
        // In base64, alice:alice and root:root.
        for (login, status) in [("YWxpY2U6YWxpY2U=", StatusCode::FORBIDDEN), ("cm9vdDpyb290", StatusCode::OK)]
        {
            let request = Request::get(PATH).header("authorization", format!("Basic {login}"));
            let response = table.answer(request.body(serving::http::full_body("")).unwrap()).await;
            assert_eq!(response.status(), status);
        }
    }
}
