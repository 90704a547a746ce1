version: v2
clean: true
inputs:
  - directory: ../../proto
    paths:
      - ../../proto/drover/v1/cluster.proto
      - ../../proto/drover/v1/distribution.proto
      - ../../proto/drover/v1/feed.proto
      - ../../proto/drover/v1/transactions.proto
      - ../../proto/drover/v1/txn.proto
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: src/generated
    include_imports: true
    opt: [target=ts, import_extension=ts, erasable_syntax=true]
