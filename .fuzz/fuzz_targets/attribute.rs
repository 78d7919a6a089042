#![no_main]

#[path = "../../tests/integration/hostile/targets.rs"]
#[expect(dead_code, reason = "each target uses only one of them")]
mod targets;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    targets::attribute(bytes);
});
