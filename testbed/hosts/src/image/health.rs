//! The health check of an image, with the defaults and the limits of Docker.

use std::num::NonZero;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use testbed::spec::system::ContainerSection;
use testbed::units::HumanDuration;

const DEFAULT_TIME: Duration = Duration::from_secs(30);
const DEFAULT_RETRIES: u32 = 3;

/// The default time between the checks of the start period.
const START_INTERVAL: Duration = Duration::from_secs(5);

/// What the config of an image says. Only Docker's format has this field.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct HealthConfig {
    healthcheck: Option<Stated>,
}

/// `HEALTHCHECK`. Its times are in nanoseconds, and 0 stands for a default.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Stated {
    test: Option<Vec<String>>,
    interval: u64,
    timeout: u64,
    start_period: u64,
    retries: u32,
}

/// The health check of a container.
pub(crate) struct HealthCheck {
    /// Its program and the arguments.
    pub(crate) words: Vec<String>,
    pub(crate) timeout: Duration,
    interval: Duration,
    start_period: Duration,
    retries: u32,
}

impl HealthConfig {
    /// The check with the changes of a section, unless there is none. `test` is that of the section
    /// without its placeholders.
    pub(crate) fn with(
        &self,
        section: &ContainerSection,
        test: Option<Vec<String>>,
    ) -> Option<HealthCheck> {
        let own = self.healthcheck.clone().unwrap_or_default();
        let words = match &test.or(own.test)?[..] {
            [form, ..] if form == "NONE" => return None,
            [form, words @ ..] if form == "CMD" => words.to_vec(),
            // Docker does not pass the `SHELL` of an image on to its containers.
            [form, script @ ..] if form == "CMD-SHELL" => {
                vec!["/bin/sh".to_owned(), "-c".to_owned(), script.join(" ")]
            }
            words => words.to_vec(),
        };

        let time = |stated: Option<HumanDuration>, nanos| {
            let times = [stated.unwrap_or_default().0, Duration::from_nanos(nanos)];
            times.into_iter().find(|time| !time.is_zero())
        };
        let retries = section.healthcheck_retries.map(NonZero::from).or(NonZero::new(own.retries));
        (!words.is_empty()).then(|| HealthCheck {
            words,
            timeout: time(section.healthcheck_timeout, own.timeout).unwrap_or(DEFAULT_TIME),
            interval: time(section.healthcheck_interval, own.interval).unwrap_or(DEFAULT_TIME),
            start_period: time(section.healthcheck_start_period, own.start_period)
                .unwrap_or_default(),
            retries: retries.map_or(DEFAULT_RETRIES, NonZero::get),
        })
    }
}

impl HealthCheck {
    /// The time since the start by which Docker has begun the last check that it allows, if each
    /// one fails after `takes`.
    pub(crate) fn last_chance(&self, takes: Duration) -> Duration {
        let uncounted = if self.start_period.is_zero() {
            Duration::ZERO
        } else {
            self.start_period + START_INTERVAL + takes
        };
        let counted = (self.interval + takes).saturating_mul(self.retries).saturating_sub(takes);
        uncounted.saturating_add(counted)
    }
}
