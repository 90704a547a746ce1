#![no_main]

drover_fuzz::target!("recovery_plan");
