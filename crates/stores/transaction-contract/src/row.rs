//! The JSON values of the rows that the coordinator and the outbox keep in `system`.

use bytes::Bytes;
use etcd_machine::KeyValue;
use serde::Serialize;
use serde::de::DeserializeOwned;
use service_kit::{ApiError, cluster_time};

/// The value of a row.
pub fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("rows have only text keys").into()
}

/// Reads what [`encode`] wrote. The error names the row, and quotes none of its value.
pub fn decode<T: DeserializeOwned>(row: &KeyValue) -> Result<T, ApiError> {
    serde_json::from_slice(&row.value).map_err(|error| {
        let key = String::from_utf8_lossy(&row.key);
        ApiError::internal(format_args!("the row {key} in system is unreadable at column {}", error.column()))
    })
}

/// The error for a row that can be decoded, and that no leader can have written.
pub fn damaged(row: &KeyValue) -> ApiError {
    ApiError::internal(format_args!("the row {} in system is damaged", String::from_utf8_lossy(&row.key)))
}

/// The cluster's time in milliseconds since 1970, as a label. One wrong clock can move it, so nothing expires by it.
pub fn now_ms() -> u64 {
    cluster_time::since_epoch().as_millis() as u64
}
