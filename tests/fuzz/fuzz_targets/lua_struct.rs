#![no_main]

drover_fuzz::target!("lua_struct");
