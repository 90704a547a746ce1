#![no_main]

drover_fuzz::target!("http_input");
