//! The steps of `docs/engines.md`.

#[test]
fn flat_keeps_the_contract() {
    kv_conformance::engine::check(kv_flat::FLAT);
}
