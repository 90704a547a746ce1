#![no_main]

drover_fuzz::target!("backup_manifest");
