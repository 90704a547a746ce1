#![no_main]

drover_fuzz::target!("revocation_list");
