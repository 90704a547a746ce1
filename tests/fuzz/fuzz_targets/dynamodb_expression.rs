#![no_main]

drover_fuzz::target!("dynamodb_expression");
