//! The table of operations, and the node's background tasks. The port refuses all other operations.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::dynamodb::database::Database;
use crate::dynamodb::rows::Sections;
use crate::dynamodb::{errors, items, schema, tables};
use crate::{Api, Call, Dialect, Error, Reply, Result, Service};

/// How many times an operation is retried because the schema of one of its tables has changed.
const MAX_REPLANS: usize = 4;
const EVICTION_INTERVAL: Duration = Duration::from_secs(2);

type Operation = for<'a> fn(&'a Database, &'a Call) -> BoxFuture<'a, Result<Reply>>;

const OPERATIONS: &[(&str, Operation)] = &[
    ("GetItem", |db, call| Box::pin(items::get_item(db, call))),
    ("PutItem", |db, call| Box::pin(items::write_item(db, call, items::Kind::Put))),
    ("UpdateItem", |db, call| Box::pin(items::write_item(db, call, items::Kind::Update))),
    ("DeleteItem", |db, call| Box::pin(items::write_item(db, call, items::Kind::Delete))),
    ("Query", |db, call| Box::pin(items::read_page(db, call, items::Search::query))),
    ("Scan", |db, call| Box::pin(items::read_page(db, call, items::Search::scan))),
    ("BatchGetItem", |db, call| Box::pin(items::batch_get_item(db, call))),
    ("BatchWriteItem", |db, call| Box::pin(items::batch_write_item(db, call))),
    ("TransactGetItems", |db, call| Box::pin(items::transact_get_items(db, call))),
    ("TransactWriteItems", |db, call| Box::pin(items::transact_write_items(db, call))),
    ("CreateTable", |db, call| Box::pin(tables::create_table(db, call))),
    ("DescribeTable", |db, call| Box::pin(tables::describe_table(db, call))),
    ("UpdateTable", |db, call| Box::pin(tables::update_table(db, call))),
    ("DeleteTable", |db, call| Box::pin(tables::delete_table(db, call))),
    ("ListTables", |db, call| Box::pin(tables::list_tables(db, call))),
    ("DescribeTimeToLive", |db, call| Box::pin(tables::describe_time_to_live(db, call))),
    ("UpdateTimeToLive", |db, call| Box::pin(tables::update_time_to_live(db, call))),
    ("TagResource", |db, call| Box::pin(tables::tag_resource(db, call))),
    ("UntagResource", |db, call| Box::pin(tables::untag_resource(db, call))),
    ("ListTagsOfResource", |db, call| Box::pin(tables::list_tags_of_resource(db, call))),
    ("DescribeContinuousBackups", |db, call| Box::pin(tables::describe_continuous_backups(db, call))),
    ("UpdateContinuousBackups", |db, call| Box::pin(tables::update_continuous_backups(db, call))),
    ("GetResourcePolicy", |db, call| Box::pin(tables::get_resource_policy(db, call))),
    ("PutResourcePolicy", |db, call| Box::pin(tables::put_resource_policy(db, call))),
    ("DeleteResourcePolicy", |db, call| Box::pin(tables::delete_resource_policy(db, call))),
    ("DescribeEndpoints", |_, call| Box::pin(async { Ok(tables::describe_endpoints(call)) })),
    ("DescribeLimits", |_, _| Box::pin(async { Ok(tables::describe_limits()) })),
];

/// Describes DynamoDB to the AWS port.
pub fn api() -> Api {
    let operations = OPERATIONS.iter().map(|&(name, _)| name).collect();
    Api { dialect: Dialect::DynamoDb, operations, open: |store| Arc::new(Database::new(store)), bulky: items::BULKY }
}

impl Service for Database {
    fn call(self: Arc<Self>, call: Call) -> BoxFuture<'static, Result<Reply>> {
        Box::pin(async move {
            let found = OPERATIONS.iter().find(|(name, _)| *name == call.operation);
            let (_, operation) = found.ok_or_else(|| Error::unsupported(call.operation))?;
            let mut replans = 0..MAX_REPLANS;
            loop {
                match operation(&self, &call).await {
                    Err(error) if error == errors::stale() && replans.next().is_some() => {}
                    result => return result,
                }
            }
        })
    }

    fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let evict = async {
                loop {
                    tokio::time::sleep(EVICTION_INTERVAL).await;
                    self.evict_leases();
                }
            };
            tokio::join!(self.store.sweep(&Sections), schema::finish_changes(&self), evict);
        })
    }
}
