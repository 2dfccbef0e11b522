//! Adds and removes silences. Both tell the other members before they answer.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use anomaly_core::Cause;
use http::Request;
use service_kit::{ApiError, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Outcome, handler, path_parameter};

use crate::openapi;
use crate::silences::{ACTIVE_MAX, NewSilence, Silence};
use crate::state::{Monitor, now_ms};

/// Where silences are added. Each is below it, by its id.
pub const SILENCES_PATH: &str = "/althing/v1/anomalies/silences";

const DURATION_MS_MAX: u64 = 366 * 24 * 3_600_000;
const SUBJECT_BYTES_MAX: usize = 256;

impl Monitor {
    pub(crate) fn silence_routes(self: &Arc<Self>) -> [Route; 2] {
        let one = format!("{SILENCES_PATH}/{{id}}");
        [
            Route::post(
                SILENCES_PATH,
                Access::Root,
                Some(openapi::add_silence()),
                handler(self, Monitor::silence),
            ),
            Route::delete(
                &one,
                Access::Root,
                Some(openapi::remove_silence()),
                handler(self, Monitor::unsilence),
            ),
        ]
    }

    async fn silence(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let new: NewSilence = json::read(request.into_body()).await?;
        check(&new)?;
        if self.state().silences.active(now_ms()).count() >= ACTIVE_MAX {
            return Err(ApiError::conflict(format_args!(
                "there are already {ACTIVE_MAX} silences: remove one"
            )));
        }
        let silence = Silence {
            id: format!("{:08x}", RandomState::new().hash_one(now_ms()) as u32),
            cause: new.cause,
            subject: new.subject,
            until_ms: now_ms() + new.duration_ms,
            created_by: caller.name().map(str::to_owned),
            is_removed: false,
        };
        let (id, cause, subject) = (&silence.id, &silence.cause, silence.subject.as_deref().unwrap_or("any"));
        caller.audit(format_args!(
            "added the silence {id} of {cause} for {subject:?}, for {} s",
            new.duration_ms / 1000
        ));
        self.publish(silence).await
    }

    async fn unsilence(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let id = path_parameter(&request, "id").to_owned();
        self.refresh().await;
        let found = self.state().silences.active(now_ms()).find(|silence| silence.id == id).cloned();
        let silence = found.ok_or_else(|| ApiError::not_found(format_args!("there is no silence {id:?}")))?;
        caller.audit(format_args!("removed the silence {id}"));
        self.publish(Silence { is_removed: true, ..silence }).await
    }

    async fn publish(self: Arc<Self>, silence: Silence) -> Outcome {
        self.state().silences.merge(now_ms(), std::slice::from_ref(&silence));
        self.refresh().await;
        self.save_silences().await;
        Ok(json::ok(&silence))
    }
}

fn check(new: &NewSilence) -> Result<(), ApiError> {
    let causes = Cause::ALL.map(|(_, name)| name);
    if !causes.contains(&new.cause.as_str()) {
        return Err(ApiError::invalid(format_args!("the cause must be one of {}", causes.join(", "))));
    }
    if !(1..=DURATION_MS_MAX).contains(&new.duration_ms) {
        return Err(ApiError::invalid("the duration must be above 0 and at most a year"));
    }
    if new.subject.as_ref().is_some_and(|subject| !(1..=SUBJECT_BYTES_MAX).contains(&subject.len())) {
        return Err(ApiError::invalid(format_args!("the subject must have 1 to {SUBJECT_BYTES_MAX} bytes")));
    }
    Ok(())
}
