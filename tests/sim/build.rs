//! Exports the `getrandom` in `src/machine.rs` for crates that resolve the symbol at run time.

fn main() {
    println!("cargo:rustc-link-arg-bins=-Wl,--export-dynamic-symbol=getrandom");
    println!("cargo:rerun-if-changed=build.rs");
}
