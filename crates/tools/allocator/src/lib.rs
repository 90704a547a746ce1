//! Makes jemalloc the allocator of the program that links this crate.
//!
//! This is a separate crate because the allocation shims are compiled in the crate that declares the allocator. The
//! `quick` profile does not optimize the binary's own crate, so declaring it there would make a request about 4% more
//! expensive.

/// RocksDB uses this allocator too. With the C library's, a node that moves a gigabyte uses 50% more memory.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
