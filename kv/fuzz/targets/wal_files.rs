#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kv_fuzz::wal::files(bytes));
