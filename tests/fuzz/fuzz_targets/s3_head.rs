#![no_main]

drover_fuzz::target!("s3_head");
