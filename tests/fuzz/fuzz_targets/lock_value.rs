#![no_main]

drover_fuzz::target!("lock_value");
