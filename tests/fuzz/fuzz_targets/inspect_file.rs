#![no_main]

drover_fuzz::target!("inspect_file");
