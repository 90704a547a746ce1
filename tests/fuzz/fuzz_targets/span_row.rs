#![no_main]

drover_fuzz::target!("span_row");
