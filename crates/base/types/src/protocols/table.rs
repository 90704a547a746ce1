//! One row for each protocol.

use crate::protocols::{Damage, Names, Protocol, Restore};

macro_rules! protocols {
    ($($NAME:ident = $row:expr;)+) => {
        $( #[doc = "A row of the table."] pub static $NAME: Protocol = $row; )+
        pub(crate) static ALL: &[&Protocol] = &[$(&$NAME),+];
    };
}

protocols! {
    ETCD = Protocol {
        name: "etcd",
        databases: 1,
        separator: "/",
        names: Names::LeadingZeroEscaped,
        // Leases.
        internal_data: &[b"\0\0l"],
        restore: Restore::Revisions,
        damage: Damage::Repaired,
    };
    REDIS = Protocol {
        name: "redis",
        databases: 16,
        separator: ":",
        names: Names::Encoded {
            stay_together: true,
            may_contain_zero: true,
            json_field: "redis_key",
            hint: "this keyspace stores Redis keys under encoded names; read them with redis-cli or `drover objects`",
        },
        internal_data: &[],
        // The sweeper's timers, the setting of keyspace notifications, the index of pops in flight, and the scripts.
        restore: Restore::Rows { keep_internal: &[b"\0\0e", b"\0\0n", b"\0\0p", b"\0\0s"] },
        damage: Damage::Detach("a Redis collection that spans groups may lack elements, or have old ones"),
    };
    DYNAMODB = Protocol {
        name: "dynamodb",
        databases: 1,
        separator: "/",
        names: Names::Encoded {
            stay_together: false,
            may_contain_zero: false,
            json_field: "table",
            hint: "this keyspace stores tables as encoded rows; read them with a DynamoDB client or `drover objects`",
        },
        internal_data: &[],
        // The progress of backfills.
        restore: Restore::Rows { keep_internal: &[b"\0\0t"] },
        damage: Damage::Detach("an index may disagree with its table"),
    };
    SQS = Protocol {
        name: "sqs",
        databases: 1,
        separator: "/",
        names: Names::Encoded {
            stay_together: true,
            may_contain_zero: false,
            json_field: "queue",
            hint: "this keyspace stores queues as encoded rows; read them with an SQS client or `drover objects`",
        },
        internal_data: &[],
        // The list of running message move tasks.
        restore: Restore::Rows { keep_internal: &[b"\0\0m"] },
        damage: Damage::Detach("a queue may lose, repeat or block messages"),
    };
    S3 = Protocol {
        name: "s3",
        databases: 1,
        separator: "/",
        // No bucket's name starts with a zero byte, but a grant that does must not cover the chunks.
        names: Names::LeadingZeroEscaped,
        // Buckets. Without one, the other rows are garbage.
        internal_data: &[b"\0\0b"],
        // Buckets, data, markers and uploads.
        restore: Restore::Rows { keep_internal: &[b"\0\0b", b"\0\0d", b"\0\0m", b"\0\0u"] },
        damage: Damage::Warn(
            "Keyspace {keyspace} may lack recent S3 buckets, and objects over 64 KiB may lack data, which fails \
             their downloads. Create the buckets again, abort all multipart uploads, and upload \
             each unreadable object again; or restore a backup.",
        ),
    };
}

/// A keyspace that no port serves. Its rows are independent, and all belong to its clients.
pub(crate) static NATIVE: Protocol = Protocol {
    name: "native",
    databases: 1,
    separator: "/",
    names: Names::Plain,
    internal_data: &[b""],
    restore: Restore::Rows { keep_internal: &[b""] },
    damage: Damage::Repaired,
};

/// A protocol of a later release, or of a program that embeds a node.
pub(crate) static UNKNOWN: Protocol = Protocol {
    name: "unknown",
    databases: 1,
    separator: "/",
    names: Names::Plain,
    internal_data: &[b""],
    restore: Restore::Refused,
    damage: Damage::Detach("this release does not know how its rows depend on each other"),
};
