//! A sandbox for the Lua scripts of Redis.
