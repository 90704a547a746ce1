#![no_main]

drover_fuzz::target!("configuration");
