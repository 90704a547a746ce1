#![no_main]

drover_fuzz::target!("redis_popped");
