#![no_main]

drover_fuzz::target!("stamps");
