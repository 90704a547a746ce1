#![no_main]

drover_fuzz::target!("backup_key_file");
