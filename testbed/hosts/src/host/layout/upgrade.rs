//! Hosts whose parameters have changed. Only their processes and files follow: clients, probes and
//! actions keep the values of the first start.

use std::io::Write as _;
use std::path::Path;

use testbed::cluster::Endpoint;
use testbed::spec::scenario::Parameters;
use testbed::spec::system::{Template, text};

use super::Layout;
use crate::error::{Error, unusable};

impl Layout {
    /// Replaces the placeholders of a process or a file, with the host's present parameters.
    pub(crate) fn render_own(&self, template: &Template, host: Endpoint) -> String {
        let changed = self.changed.lock().get(&host).cloned().unwrap_or_default();
        let values: Vec<_> = changed.iter().map(|(name, value)| (&**name, text(value))).collect();
        template.render(|name| self.value(name, host, &values))
    }

    /// Whether a host has other parameters than at its first start.
    pub(crate) fn has_changed(&self, host: Endpoint) -> bool {
        self.changed.lock().get(&host).is_some_and(|changed| !changed.is_empty())
    }

    /// Changes the parameters of a host that is down, and rewrites the files that depend on them.
    /// `announce` gets the path of each before that.
    pub(crate) fn set_parameters(
        &self,
        host: Endpoint,
        changed: &Parameters,
        announce: impl Fn(&Path),
    ) -> Result<(), Error> {
        let before: Vec<_> =
            self.files(host).map(|(_, file)| self.render_own(file, host)).collect();
        self.changed.lock().insert(host, changed.clone());
        self.renew_container(host)?;

        for ((name, template), old) in self.files(host).zip(before) {
            // A server may keep state in its config, so a file stays unless it has to change.
            let new = self.render_own(template, host);
            if new == old {
                continue;
            }

            let path = self.dir(host).join(name);
            announce(&path);
            let mut file = self.sandbox.append(&path).map_err(unusable(&path))?;
            file.set_len(0)
                .and_then(|()| file.write_all(new.as_bytes()))
                .map_err(unusable(&path))?;

            // It must not count as data that the host keeps out of the reach of faults.
            let listing = self.beside_data(host);
            self.given.lock().entry(host).or_default().update(Path::new(name), listing);
        }
        Ok(())
    }
}
