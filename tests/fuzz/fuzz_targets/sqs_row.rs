#![no_main]

drover_fuzz::target!("sqs_row");
