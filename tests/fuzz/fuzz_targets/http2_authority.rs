#![no_main]

drover_fuzz::target!("http2_authority");
