//! Makes jemalloc the allocator of the program that links this crate.
//!
//! The functions through which every allocation passes are compiled where the allocator is declared. The `quick` profile
//! does not optimize the binary's own crate, so they would cost a request about 4% more there.

/// RocksDB uses this allocator too. With the C library's, a node that moves a gigabyte uses 50% more memory.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
