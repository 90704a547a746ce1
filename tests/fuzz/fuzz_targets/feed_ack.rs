#![no_main]

drover_fuzz::target!("feed_ack");
