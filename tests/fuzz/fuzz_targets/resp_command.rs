#![no_main]

drover_fuzz::target!("resp_command");
