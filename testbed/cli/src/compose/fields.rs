//! The fields of a service. One that is in neither list is refused, so that no new field of Compose
//! is dropped in silence.

use serde_json::{Map, Value};

use super::ComposeError;

/// Those that a run or Compose itself obeys.
const OBEYED: &str = "build command configs container_name depends_on deploy entrypoint env_file \
    environment extends group_add healthcheck hostname image links networks platform ports \
    profiles restart scale secrets stop_grace_period stop_signal tmpfs user volumes working_dir";

/// Those that only describe a container, or limit it. A run has no limits, and no outside network.
const WITHOUT_EFFECT: &str = "annotations attach blkio_config cap_drop cgroup_parent cpu_count \
    cpu_percent cpu_period cpu_quota cpu_shares cpus cpuset develop dns dns_opt dns_search \
    domainname expose init label_file labels logging mem_limit mem_reservation mem_swappiness \
    memswap_limit oom_kill_disable oom_score_adj pids_limit pull_policy read_only security_opt \
    shm_size stdin_open storage_opt tty ulimits userns_mode";

/// The capabilities that programs have in effect, or that only make them faster.
const CAPABILITIES: &str = "CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER IPC_LOCK KILL \
    NET_BIND_SERVICE SETGID SETPCAP SETUID SYS_NICE SYS_RESOURCE";

/// The settings of the kernel whose usual changes a run has anyway.
const SYSCTLS: &str = "net.core.somaxconn net.ipv4.ip_unprivileged_port_start";

fn has(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

/// Refuses the first field of a service that matters, and that a run cannot obey.
pub(super) fn check(service: &str, written: &Map<String, Value>) -> Result<(), ComposeError> {
    for (field, value) in written {
        if let Some(what) = refused(field, value) {
            return Err(ComposeError::Refused {
                service: service.into(),
                what,
                ignored: field.clone(),
            });
        }
    }
    Ok(())
}

/// Names a field, or the part of it, that is refused.
fn refused(field: &str, value: &Value) -> Option<String> {
    let mut entries = entries(value).into_iter();
    let part = match field {
        "cap_add" => entries.find(|name| !has(CAPABILITIES, name.trim_start_matches("CAP_")))?,
        "sysctls" => entries.find(|line| !has(SYSCTLS, line.split('=').next().unwrap_or(line)))?,
        // Nothing reaches the real machine, whatever its name is.
        "extra_hosts" => entries.find(|line| !line.ends_with("host-gateway"))?,
        "networks" => {
            let networks = Vec::from_iter(value.as_object()?.values());
            let is_stated = |name: &&str| networks.iter().any(|own| own.get(name).is_some());
            ["ipv4_address", "ipv6_address"].into_iter().find(is_stated)?.to_owned()
        }
        "deploy" => {
            value.pointer("/resources/reservations/devices").map(|_| "devices".to_owned())?
        }
        _ if has(OBEYED, field) || has(WITHOUT_EFFECT, field) || field.starts_with("x-") => {
            return None;
        }
        _ if *value == false || value.as_array().is_some_and(Vec::is_empty) => return None,
        _ => return Some(format!("`{field}`")),
    };
    Some(format!("`{part}` in `{field}`"))
}

/// The entries of a list, or those of a mapping as `NAME=VALUE`.
fn entries(value: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, own)| format!("{name}={}", text(own))).collect()
        }
        Value::Array(items) => items.iter().map(text).collect(),
        _ => Vec::new(),
    }
}
