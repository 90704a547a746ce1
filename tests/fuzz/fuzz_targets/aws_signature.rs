#![no_main]

drover_fuzz::target!("aws_signature");
