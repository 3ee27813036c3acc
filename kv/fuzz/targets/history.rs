#![no_main]

libfuzzer_sys::fuzz_target!(|files: (&[u8], &[u8])| kv_fuzz::history::judge(files.0, files.1));
