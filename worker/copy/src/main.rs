//! The engine as a program of its own, for the tests.

fn main() -> std::process::ExitCode {
    relais_copy::main()
}
