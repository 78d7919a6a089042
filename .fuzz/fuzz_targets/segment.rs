#![no_main]

#[path = "../../tests/integration/hostile/checksums.rs"]
#[expect(dead_code, reason = "each target uses only one of them")]
mod checksums;
#[path = "../../tests/integration/hostile/targets.rs"]
#[expect(dead_code, reason = "each target uses only one of them")]
mod targets;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    targets::segment(bytes);
    targets::segment(&checksums::segment_with_checksums(bytes.to_vec()));
});
