#![no_main]

drover_fuzz::target!("etcd_grpc");
