//! Runs the command of an invariant.

use std::time::Duration;

use testbed::cluster::{Breach, Endpoint};

use super::Prober;
use crate::host::excerpt::last_lines;

/// Time after which the command counts as failed. A query may wait for a lock.
const TIMEOUT: Duration = Duration::from_secs(60);

impl Prober<'_> {
    /// A query succeeds whatever it finds, so all that it prints counts as a finding.
    pub(crate) async fn check_invariant(self, host: Endpoint, script: &str) -> Result<(), Breach> {
        let script = self.layout.in_dir_of(self.layout.scope(host), script.to_owned());
        let output = self.run(script, host, TIMEOUT).await;

        if output.lacks_program() {
            Err(Breach::CannotRun(output.how))
        } else if !output.is_ok() {
            Err(Breach::Found(format!("fails: {}", output.how_with_stdout())))
        } else if !output.stdout.trim_ascii().is_empty() {
            let printed = last_lines(&String::from_utf8_lossy(&output.stdout));
            Err(Breach::Found(format!("must print nothing{printed}")))
        } else {
            Ok(())
        }
    }
}
