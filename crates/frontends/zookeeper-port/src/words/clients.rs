//! The connections in `stat` and `cons`. Parsers match ZooKeeper's fields in their order.

use std::time::Duration;

use types::Time;
use zookeeper_machine::ConnectionInfo;

use crate::service::Service;

pub(super) fn clients(service: &Service, with_sessions: bool) -> String {
    let unix_now = timing::unix_now();
    let clock_origin = unix_now.saturating_sub(service.store.now().since(Time::default()));
    let line = |info: ConnectionInfo| {
        let ConnectionInfo { address, queued, received, sent, .. } = info;
        let details =
            if with_sessions && info.session != 0 { session(&info, clock_origin) } else { String::new() };
        format!(" /{address}[1](queued={queued},recved={received},sent={sent}{details})\n")
    };
    service.store.replica().connections().into_iter().map(line).collect()
}

/// `clock_origin` is the Unix time at which the connection's clock began.
fn session(
    ConnectionInfo { session, timeout_ms, activity, .. }: &ConnectionInfo,
    clock_origin: Duration,
) -> String {
    let [est, lresp] = [activity.established, activity.last_response]
        .map(|time| (clock_origin + time.since(Time::default())).as_millis());
    let [last, min, mean, max] =
        [activity.latency_last, activity.latency_min, activity.latency_mean(), activity.latency_max]
            .map(|it| it.as_millis());
    let (operation, (xid, zxid)) = (abbreviation(activity.last_operation), activity.last_ids);
    format!(
        ",sid={session:#x},lop={operation},est={est},to={timeout_ms},lcxid={xid:#x},lzxid={zxid:#x},lresp={lresp},\
         llat={last},minlat={min},avglat={mean},maxlat={max}"
    )
}

/// ZooKeeper's short name of an operation: mostly its first four letters.
fn abbreviation(operation: &str) -> String {
    match operation {
        "" => "SESS".to_owned(),
        "multiRead" => "MLTR".to_owned(),
        "getAllChildrenNumber" => "GETACN".to_owned(),
        "checkWatches" => "CHKW".to_owned(),
        "removeWatches" => "REMW".to_owned(),
        name => name.chars().take(4).collect::<String>().to_ascii_uppercase(),
    }
}
