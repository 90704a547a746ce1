# Extends the clients of release 0.7 by what 0.8 added. The functions `read_*` and `use_*` print only what does not change by itself.
# shellcheck shell=bash
# shellcheck source=tests/e2e/release-0.7/clients.sh
source "$(dirname "${BASH_SOURCE[0]}")/../release-0.7/clients.sh"

# Prints and acknowledges a feed's changes up to the present.
#   drain FEED [options of the command]
drain() {
    drover --json feed read "$@" --drain | jq -c '{type, key, value}'
}

read_feeds() {
    drover --json feed list | jq -c '.feeds | sort_by(.name, .owner)[] | {name, owner, keyspace, initial, is_broken: (.broken != null)}'
}

# A new cluster has an id of its own, so this omits it.
read_ancestors() {
    drover --json status | jq -c '.history.ancestors[] | {cluster_id, id, descent}'
}

# The jobs of Celery, Sidekiq and RQ were popped, and their workers never confirmed them.
use_jobs_in_flight() {
    local list
    for list in celery queue:default rq:queue:default; do
        eventually prints '\(integer\) 2' redis 'SELECT 2' "LLEN $list"
        redis 'SELECT 2' "LRANGE $list 0 -1"
    done
}

# No backup has the state that the following functions use.

read_history_id() {
    drover --json status | jq -r .history.id
}

# `orders` has acknowledged the first order, `copy` none of its initial rows, and the user `app` has its own `orders`.
use_feeds() {
    drain orders
    drain orders
    drain copy
    drain orders --token-file app.token
    refused 'its keyspace was dropped' drover feed read dropped --drain
}

# The restore has replaced the history of the keys that it wrote.
use_timestamp_of_the_source() {
    refused SNAPSHOT_TOO_OLD drover get restored --at "$(cat source.timestamp)"
    drover get restored
}
