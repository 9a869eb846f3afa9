//! Has the linker put the functions that a running node uses next to each other.
//!
//! They are a small part of the program. But the kernel reads and maps a file in blocks of 64 KiB or more, so a node
//! would keep most of the program in memory if they were spread over it. `benches/function_order.py` writes the linker
//! script. A function that the script lacks stays where it is, so an outdated script only costs memory.

use std::env;
use std::path::Path;
use std::process::Command;

const SCRIPT: &str = "function_order.ld";

fn main() {
    println!("cargo::rerun-if-changed={SCRIPT}");

    // The script adds some seconds to each link.
    if from_cargo("PROFILE") != "release" {
        return;
    }

    let argument = format!("-T{}/{SCRIPT}", from_cargo("CARGO_MANIFEST_DIR"));
    if linker_accepts(&argument) {
        println!("cargo::rustc-link-arg-bins={argument}");
    } else {
        println!("cargo::warning=this linker can't use {SCRIPT}, so nodes will need more memory; lld and GNU ld can");
    }
}

/// Links an empty program with `argument`. Some linkers, such as gold, understand only simpler scripts.
fn linker_accepts(argument: &str) -> bool {
    let folder = from_cargo("OUT_DIR");
    let source = Path::new(&folder).join("empty.rs");
    std::fs::write(&source, "fn main() {}").expect("cargo's folder for output is writable");

    let mut rustc = Command::new(from_cargo("RUSTC"));
    rustc.arg(source).args(["--out-dir", &folder, "--target", &from_cargo("TARGET")]);
    rustc.args(from_cargo("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    rustc.arg(format!("-Clink-arg={argument}"));

    rustc.output().is_ok_and(|output| output.status.success())
}

fn from_cargo(variable: &str) -> String {
    env::var(variable).unwrap_or_else(|error| panic!("cargo's variable {variable}: {error}"))
}
