"""The blocking client: a runtime of threads and blocking gRPC calls, and wrappers that run the core on it."""
