//! The settings of release 0.4 whose sections have no exported type. A program reaches them through `Config`, but
//! rustdoc omits them, so `record.py` cannot pin them.

use std::net::SocketAddr;
use std::time::Duration;

use drover_config::{Address, ByteSize, Config, HostNames, KeyspaceName};

macro_rules! settings {
    ($($section:ident { $($field:ident: $type:ty),* })*) => {
        fn f(config: &mut Config) {
            $($(let _: *mut $type = &raw mut config.$section.$field;)*)*
        }
    };
}

settings! {
    admin { allow_remote: bool, hosts: HostNames }
    aws { listen: Option<SocketAddr> }
    dynamodb { keyspace: Option<KeyspaceName> }
    etcd {
        listen: Option<SocketAddr>, advertise: Option<Address>, keyspace: Option<KeyspaceName>,
        timestamp_step: Option<u64>
    }
    migration {
        chunk_bytes: ByteSize, bytes_per_second: ByteSize, share_percent: u64, streams: u64, jobs_at_once: u64,
        slowest_writers_bytes_per_second: ByteSize, catch_up: Duration, failed_copy_kept: Duration
    }
    redis { listen: Option<SocketAddr>, keyspace: Option<KeyspaceName> }
    sqs { keyspace: Option<KeyspaceName> }
    statistics { enabled: bool, window: Duration }
    txn {
        lock_ttl: Duration, max_age: Duration, max_deadline: Duration, max_mutations: u64, max_reads: u64,
        max_validated_rows: u64, max_validated_keys: u64
    }
    watch { max_watchers: u64, buffer_bytes: ByteSize, index_bytes: ByteSize, stall_timeout: Duration }
}
