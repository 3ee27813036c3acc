//! Runs the command of an invariant.

use std::time::Duration;

use testbed::cluster::{Breach, Endpoint};

use super::Prober;
use crate::host::excerpt::last_lines_of;

impl Prober<'_> {
    /// A query succeeds whatever it finds, and a pipeline whatever its first program says. So all
    /// that the command prints counts as a finding.
    pub(crate) async fn check_invariant(
        self,
        host: Endpoint,
        script: &str,
        timeout: Duration,
    ) -> Result<(), Breach> {
        let script = self.layout.in_dir_of(self.layout.scope(host), script.to_owned());
        let output = self.run(script, host, timeout).await;
        let printed = String::from_utf8_lossy(&output.stdout) + &*output.stderr;

        if output.lacks_program() {
            Err(Breach::CannotRun(output.how))
        } else if !output.is_ok() {
            Err(Breach::Found(format!("fails: {}", output.how_with_stdout())))
        } else if !printed.trim().is_empty() {
            Err(Breach::Found(format!("must print nothing{}", last_lines_of("output", &printed))))
        } else {
            Ok(())
        }
    }
}
