//! The recovery procedures that errors in several layers recommend. They match docs/operating/membership.md and
//! docs/operating/failures.md.

/// How to replace a node whose data directory is lost or unusable.
pub const REPLACE_NODE: &str = "To replace the node, start it on an empty directory with `drover server --data DIR \
    --listen ADDR --join ADDR` (no node.id, no --found), then run `drover node decommission OLD` with its old id \
    (automatic in balance modes repair and full)";

/// How to replace one replica whose store is lost or damaged.
pub const REPLACE_REPLICA: &str = "if its group has a majority without it, replace this replica with `drover group \
    remove-replica GROUP NODE`, then `drover group add-replica GROUP NODE` (automatic in balance modes repair and full)";
