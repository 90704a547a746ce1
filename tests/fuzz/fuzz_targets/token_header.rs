#![no_main]

drover_fuzz::target!("token_header");
