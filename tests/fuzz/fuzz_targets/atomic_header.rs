#![no_main]

drover_fuzz::target!("atomic_header");
