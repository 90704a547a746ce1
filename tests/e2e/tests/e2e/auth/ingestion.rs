//! Who may ingest rows.

use drover_client::Interval;

use super::*;
use crate::ingestion::{outcomes, rows};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_ingestion_needs_the_grants_to_read_and_write_its_whole_interval() {
    let (cluster, root) = start().await;
    create(&root, "writer", &[Grant::Write("a/".into())]).await;
    create(&root, "owner", &[read_write("a/"), read_write("c/")].concat()).await;
    let writer = as_user(&cluster, 1, "writer").await;
    let owner = as_user(&cluster, 1, "owner").await;
    assert_eq!(outcomes(&writer.ingest(rows(&["a/"]), None).await), ["PERMISSION_DENIED"]);
    assert_eq!(outcomes(&owner.ingest(rows(&["a/", "c/"]), None).await), ["PERMISSION_DENIED"]);
    assert_eq!(root.count(Interval::all(), None).await, Ok(0));
    assert_eq!(outcomes(&owner.ingest(rows(&["a/"]), None).await), ["ingested"]);
}
