#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| skiff_fuzz::etcd_wal::target(data));
