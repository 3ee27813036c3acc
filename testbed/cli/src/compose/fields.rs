//! The fields of a Compose file. Each is obeyed, named as left out, or refused, so that no new
//! field of Compose is dropped in silence.

use serde_json::{Map, Value};

use super::ComposeError;

/// Those of the top level. Compose has already resolved `include`.
const OF_FILE: &str = "configs include name networks secrets services version volumes";

/// Those of a service that a run or Compose itself obeys.
const OBEYED: &str = "build command configs container_name depends_on deploy entrypoint env_file \
    environment expose extends extra_hosts group_add healthcheck hostname image links networks \
    platform ports profiles read_only restart scale secrets stdin_open stop_grace_period \
    stop_signal tmpfs user volumes working_dir";

/// Those that no program in a container can notice.
const DESCRIPTIVE: &str = "annotations attach develop label_file labels logging pull_policy";

/// Those that most programs do not notice. A run has no limits, and no outside network.
const LEFT_OUT: &str = "blkio_config cap_drop cgroup_parent cpu_count cpu_percent cpu_period \
    cpu_quota cpu_shares cpus cpuset dns dns_opt dns_search domainname init mem_limit \
    mem_reservation mem_swappiness memswap_limit oom_kill_disable oom_score_adj pids_limit \
    security_opt shm_size storage_opt tty ulimits userns_mode";

/// The capabilities that programs have in effect, or that only make them faster.
const CAPABILITIES: &str = "CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER IPC_LOCK KILL \
    NET_BIND_SERVICE SETGID SETPCAP SETUID SYS_NICE SYS_RESOURCE";

/// The settings of the kernel whose usual changes a run has anyway.
const SYSCTLS: &str = "net.core.somaxconn net.ipv4.ip_unprivileged_port_start";

fn has(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

/// Refuses a field at the top of a file that we do not know.
pub(super) fn check_file(config: &Value) -> Result<(), ComposeError> {
    let mut fields = config.as_object().into_iter().flatten();
    let is_known = |field: &str| has(OF_FILE, field) || field.starts_with("x-");
    match fields.find(|(field, value)| !is_known(field) && !asks_nothing(value)) {
        Some((field, _)) => Err(ComposeError::RefusedInFile(field.clone())),
        None => Ok(()),
    }
}

/// The fields of a service that a run leaves out, although they could change what it does.
pub(super) fn left_out(written: &Map<String, Value>) -> Vec<String> {
    let stated =
        written.iter().filter(|(field, value)| has(LEFT_OUT, field) && !asks_nothing(value));
    let resources = written.get("deploy").map(|deploy| &deploy["resources"]);
    let resources = resources.filter(|value| !asks_nothing(value)).map(|_| "deploy.resources");
    let has_options = written.get("tmpfs").is_some_and(|dirs| dirs.to_string().contains(':'));
    let parts = resources.into_iter().chain(has_options.then_some("the options in tmpfs"));
    stated.map(|(field, _)| field.as_str()).chain(parts).map(str::to_owned).collect()
}

fn asks_nothing(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(asks_nothing),
        _ => false,
    }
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
        "ports" => entries.find(|port| port.contains("sctp")).map(|_| "sctp".to_owned())?,
        "networks" => {
            // A machine has one address.
            let count = |field: &str| {
                let networks = value.as_object().into_iter().flat_map(Map::values);
                networks.filter(|network| network.get(field).is_some()).count()
            };
            match (count("ipv4_address"), count("ipv6_address")) {
                (0 | 1, 0) => return None,
                (_, 0) => return Some("two fixed addresses in `networks`".to_owned()),
                _ => "ipv6_address".to_owned(),
            }
        }
        "deploy" => {
            value.pointer("/resources/reservations/devices").map(|_| "devices".to_owned())?
        }
        _ if [OBEYED, DESCRIPTIVE, LEFT_OUT].iter().any(|list| has(list, field)) => return None,
        _ if field.starts_with("x-") || asks_nothing(value) => return None,
        _ => return Some(format!("`{field}`")),
    };
    Some(format!("`{part}` in `{field}`"))
}

/// The entries of a list, or those of a mapping as `NAME=VALUE`.
pub(super) fn entries(value: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, own)| format!("{name}={}", text(own))).collect()
        }
        Value::Array(items) => items.iter().map(text).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_obeyed_field_is_compared_with_docker() {
        let table = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/images/like_docker.toml");
        let table = std::fs::read_to_string(table).unwrap();
        for field in OBEYED.split_whitespace() {
            assert!(table.contains(&format!(" {field}: ")), "no row has `{field}`");
        }
    }
}
