#![no_main]

drover_fuzz::target!("journal_object");
