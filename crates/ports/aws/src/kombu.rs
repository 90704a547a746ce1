//! Keeps Celery's SQS worker running through an outage.
//!
//! Its library, Kombu, polls with its own HTTP client. It means to treat a server error or a timeout as an empty
//! receive, but version 5.7.0 then exits. So it gets the empty receive, which SQS may return at any
//! time. Metrics and the slow log still count the error.

use std::time::Duration;

use hyper::header::USER_AGENT;
use serde_json::{Map, Value};

use crate::head::RequestHead;
use crate::{Error, Reply, Result};

/// Kombu's own timeout is 20 s, and has no setting.
const TIMEOUT: Duration = Duration::from_secs(19);
const MAX_WAIT_S: u64 = 17;

pub(crate) fn is_poll(head: &RequestHead, operation: &str) -> bool {
    operation == "ReceiveMessage"
        && head.0.headers.get(USER_AGENT).is_some_and(|agent| agent == "Mozilla/5.0 (compatible; pycurl)")
}

/// Makes a long poll on a healthy cluster end before [`TIMEOUT`].
pub(crate) fn shorten_wait(body: &mut Map<String, Value>) {
    if let Some(wait) = body.get_mut("WaitTimeSeconds").filter(|wait| matches!(wait.as_u64(), Some(MAX_WAIT_S..=20))) {
        *wait = MAX_WAIT_S.into();
    }
}

/// Fails a poll before Kombu times out.
pub(crate) async fn in_time(poll: impl Future<Output = Result<Reply>>) -> Result<Reply> {
    let timed_out = |_| Error::new("ServiceUnavailable", "the poll timed out").with_status(503);
    tokio::time::timeout(TIMEOUT, poll).await.map_err(timed_out)?
}
