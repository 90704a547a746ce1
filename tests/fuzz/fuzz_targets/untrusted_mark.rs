#![no_main]

drover_fuzz::target!("untrusted_mark");
