#![no_main]

drover_fuzz::target!("watch_position");
