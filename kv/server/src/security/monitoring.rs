//! Gauges and warnings about the certificates in use.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv::units::HumanDuration;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};
use tokio::time::Instant;
use tokio_rustls::rustls::pki_types::UnixTime;
use tracing::{error, warn};

use super::Security;
use super::certificates::validity;
use super::contents::Contents;

/// The first warning comes at most this long before an expiry.
const NOTICE_SECONDS_MAX: u64 = 30 * 24 * 3600;

const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);

impl Security {
    /// The gauges in the format of OpenMetrics, without its end mark.
    pub(crate) fn metrics(&self) -> String {
        let expiry = Family::<[(&str, &str); 1], Gauge<u64, AtomicU64>>::default();
        for (file, validity) in first_to_expire(&self.current().contents) {
            expiry.get_or_create(&[("file", file)]).set(validity.end);
        }

        let mut registry = Registry::with_prefix("splitbrain");
        registry.register_with_unit(
            "certificate_expiry_timestamp",
            "Unix time at which the first certificate in use expires, by file",
            Unit::Seconds,
            expiry,
        );
        registry.register(
            "credential_files_refused",
            "Files with certificates, keys or tokens whose new content is not in use",
            ConstGauge::new(self.refused_files.load(Ordering::Relaxed)),
        );

        let mut text = String::new();
        encode_registry(&mut text, &registry).expect("writing to a string does not fail");
        text
    }
}

/// The warnings that were logged recently, with their times.
#[derive(Default)]
pub(super) struct ExpiryWarnings(BTreeMap<Warning, Instant>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Warning {
    file: &'static str,
    expires: u64,
    has_expired: bool,
}

impl ExpiryWarnings {
    /// Logs the certificates that expire soon or have expired, unless that was done recently.
    pub(super) fn log(&mut self, contents: &Contents) {
        self.0.retain(|_, logged| logged.elapsed() < REPEAT_INTERVAL);

        for (file, validity) in first_to_expire(contents) {
            // Tools commonly renew with a third of the lifetime left, which causes no warning.
            let lifetime = validity.end.saturating_sub(validity.start);
            let notice = (lifetime / 4).min(NOTICE_SECONDS_MAX);
            let left = validity.end.saturating_sub(UnixTime::now().as_secs());
            let warning = Warning { file, expires: validity.end, has_expired: left == 0 };
            if left > notice || self.0.contains_key(&warning) {
                continue;
            }

            if warning.has_expired {
                error!(file, "a certificate has expired; replace its file");
            } else {
                let left = HumanDuration(Duration::from_secs(left));
                warn!(file, %left, "a certificate expires soon; replace its file");
            }
            self.0.insert(warning, Instant::now());
        }
    }
}

/// For the config key of each file, the validity of its certificate that expires first.
fn first_to_expire(contents: &Contents) -> impl Iterator<Item = (&'static str, Range<u64>)> {
    let files = [
        ("tls.cert", contents.identity.as_ref().map(|identity| &identity.certificates)),
        ("tls.peer_ca", contents.peer_ca.as_ref()),
        ("tls.client_ca", contents.client_ca.as_ref()),
    ];
    files.into_iter().filter_map(|(file, certificates)| {
        let validities = certificates?.list.iter().filter_map(validity);
        Some((file, validities.min_by_key(|validity| validity.end)?))
    })
}
