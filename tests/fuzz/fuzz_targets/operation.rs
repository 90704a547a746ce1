#![no_main]

drover_fuzz::target!("operation");
