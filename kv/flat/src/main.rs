//! The program `kv`, or the simulator, with the engine `flat` beside the built-in ones.

#[cfg(not(madsim))]
use kv_server::main as run;
#[cfg(madsim)]
use sim::main as run;

fn main() -> std::process::ExitCode {
    run(&[kv_flat::FLAT])
}
