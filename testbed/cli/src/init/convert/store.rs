//! Replaces an image by a shipped system, with the accounts, flags and scripts of the container.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use testbed::problem::listed;
use testbed::run::redaction::masked;
use testbed::spec::system::Template;

use super::container::Container;
use super::{is_among, shell};
use crate::init::compose::Environment;
use crate::init::draft::Section;

/// Where the images of SQL servers look for scripts to run at their first start.
const SCRIPTS: &str = "/docker-entrypoint-initdb.d";

/// Parts of the names of variables and flags for what the shipped systems decide themselves.
const MANAGED: &str = "allow listen advertise bind daemonize dir datadir pgdata pidfile logfile \
    protected host name id token state tz lang";

/// A server for which a system is shipped.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Store {
    Postgres,
    Mysql,
    Mariadb,
    Redis,
    Etcd,
    Nats,
    Zookeeper,
}

struct Row {
    store: Store,
    system: &'static str,
    images: &'static str,
    /// The programs that start the server in these images.
    programs: &'static str,
    port: &'static str,
}

const STORES: [Row; 7] = [
    Row {
        store: Store::Postgres,
        system: "postgres",
        images: "postgres postgresql postgis pgvector timescaledb",
        programs: "postgres",
        port: "5432",
    },
    Row {
        store: Store::Mysql,
        system: "mysql",
        images: "mysql mysql-server",
        programs: "mysqld",
        port: "3306",
    },
    Row {
        store: Store::Mariadb,
        system: "mariadb",
        images: "mariadb",
        programs: "mariadbd mysqld",
        port: "3306",
    },
    Row {
        store: Store::Redis,
        system: "redis-single",
        images: "redis redis-stack redis-stack-server redismod valkey",
        programs: "redis-server valkey-server",
        port: "6379",
    },
    Row { store: Store::Etcd, system: "etcd", images: "etcd", programs: "etcd", port: "2379" },
    Row {
        store: Store::Nats,
        system: "nats",
        images: "nats",
        programs: "nats-server",
        port: "4222",
    },
    Row {
        store: Store::Zookeeper,
        system: "zookeeper",
        images: "zookeeper cp-zookeeper",
        programs: "",
        port: "2181",
    },
];

/// A flag with its values.
struct Flag(Vec<String>);

/// The config of a container. Each part is removed when it is carried over; the rest is marked.
struct Config<'a> {
    container: &'a Container<'a>,
    section: &'a mut Section,
    variables: Environment,
    flags: Vec<Flag>,
    /// Sources, by their paths in the container.
    files: BTreeMap<PathBuf, PathBuf>,
}

impl Store {
    pub(super) fn of(container: &Container<'_>) -> Option<Self> {
        STORES.iter().find(|row| is_among(container.image_name(), row.images)).map(|row| row.store)
    }

    /// Fills the table of the service, and returns the lines of its `init`.
    pub(super) fn describe(self, container: &Container<'_>, section: &mut Section) -> Vec<String> {
        let row = STORES.iter().find(|row| row.store == self).expect("each store has a row");
        let image = &container.image.base;
        section
            .note(format!("In place of {image}, with the version and extensions installed here."));
        section.set("system", row.system);
        if let Some(count) = container.service.replicas().filter(|count| *count != "1") {
            section
                .mark(format!("it has {count} replicas; choose a replicated system and `nodes`"));
        }

        let mut config = Config::new(container, row, section);
        let mut init = Vec::new();
        match self {
            Self::Postgres => init = config.postgres(),
            Self::Mysql | Self::Mariadb => init = config.mysql(self),
            Self::Redis => config.redis(),
            Self::Etcd => config.etcd(),
            Self::Nats => config.nats(),
            Self::Zookeeper => config.zookeeper(),
        }
        config.mark_the_rest(row);
        init
    }
}

impl Flag {
    fn new(words: &[&str]) -> Self {
        Self(words.iter().map(|&word| word.to_owned()).collect())
    }

    /// Its name and its first value, in any of the forms `--a b`, `--a=b` and `-c a=b`.
    fn setting(&self) -> (&str, &str) {
        let words = match &self.0[..] {
            [flag, setting] if flag == "-c" && setting.contains('=') => &self.0[1..],
            all => all,
        };
        let first = words[0].trim_start_matches('-');
        first.split_once('=').unwrap_or((first, words.get(1).map_or("", String::as_str)))
    }

    fn name(&self) -> &str {
        self.setting().0
    }

    fn value(&self) -> &str {
        self.setting().1
    }

    /// Whether it can be passed on: it has no path of the container, and no port or peer.
    fn is_portable(&self) -> bool {
        let of_topology = "p port replicaof slaveof sentinel cluster-enabled initial-cluster";
        self.0[0].starts_with('-')
            && !self.value().starts_with('/')
            && !is_among(self.name(), of_topology)
            && !is_managed(self.name())
    }
}

fn is_managed(name: &str) -> bool {
    name.to_lowercase().split(['-', '_']).any(|part| is_among(part, MANAGED))
}

fn flags_of(words: &[String]) -> Vec<Flag> {
    let is_value = |word: &str| !word.starts_with('-') || word.parse::<i64>().is_ok();
    words.chunk_by(|_, next| is_value(next)).map(|words| Flag(words.to_vec())).collect()
}

impl<'a> Config<'a> {
    fn new(container: &'a Container<'a>, row: &Row, section: &'a mut Section) -> Self {
        let script = shell::script_of(&container.words);
        let plain_script = script.filter(|script| !script.contains(['$', ';', '&', '|', '\n']));
        let mut words = plain_script.and_then(shlex::split).unwrap_or(container.words.clone());

        let program = words.first().and_then(|word| word.rsplit('/').next()).unwrap_or_default();
        if is_among(program, row.programs) {
            words.remove(0);
        } else if words
            .first()
            .is_some_and(|word| !word.starts_with('-') && !word.contains(".conf"))
        {
            let command = std::mem::take(&mut words).join(" ");
            section.mark(format!("`{command}` does not run; use `parameters` or `init` for it"));
        }

        let mut files = container.image.copies.clone();
        files.extend(container.mounts.clone());
        let variables = container.environment.clone();
        let mut config = Self { container, section, variables, flags: flags_of(&words), files };

        let extra = "POSTGRESQL_EXTRA_FLAGS MYSQL_EXTRA_FLAGS MARIADB_EXTRA_FLAGS \
                     REDIS_EXTRA_FLAGS REDIS_ARGS";
        let extra = config.take(extra).and_then(|line| shlex::split(&line));
        config.flags.extend(flags_of(&extra.unwrap_or_default()));
        config
    }

    /// Removes variables that mean the same. Each may also be given as `NAME_FILE`.
    fn take(&mut self, names: &str) -> Option<String> {
        let mut values = Vec::new();
        for name in names.split_whitespace() {
            values.extend(self.variables.remove(name));

            let of_file = format!("{name}_FILE");
            if let Some(path) = self.variables.get(&of_file)
                && let Some(text) = self.container.read(path)
            {
                values.push(text.trim_end_matches('\n').to_owned());
                self.files.remove(Path::new(path));
                self.variables.remove(&of_file);
            }
        }
        values.into_iter().find(|value| !value.is_empty())
    }

    /// Removes a flag, and returns its last value.
    fn take_flag(&mut self, name: &str) -> Option<String> {
        let taken = self.flags.extract_if(.., |flag| flag.name() == name);
        taken.last().map(|flag| flag.value().to_owned())
    }

    fn set_parameter(&mut self, name: &str, value: Option<&str>) {
        let Some(value) = value else { return };

        // The shipped systems put it in quotes, for the shell or for SQL.
        if value.contains(['\'', '"', '`', '\\', '\n']) {
            self.section.mark(format!("the {name} has a quote or a backslash; choose another"));
        }
        if masked(value) != value {
            let service = self.section.name.clone();
            return self.section.mark(format!(
                "the {name} is a secret; pass it with --set {service}.{name}=VALUE"
            ));
        }
        self.section.set(&format!("parameters.{name}"), Template::escape(value));
    }

    fn pass_flags(&mut self) {
        let portable = self.flags.extract_if(.., |flag| flag.is_portable());
        let words: Vec<String> = portable.flat_map(|flag| flag.0).collect();
        if !words.is_empty() {
            self.section.set("parameters.flags", shell::words(&words));
        }
    }

    fn postgres(&mut self) -> Vec<String> {
        let user = self.take("POSTGRES_USER POSTGRESQL_USERNAME POSTGRESQL_USER");
        let database = self.take("POSTGRES_DB POSTGRESQL_DATABASE").or(user.clone());
        self.set_parameter("username", user.as_deref());
        self.set_parameter("database", database.as_deref());
        self.pass_flags();

        // The server accepts any password, and the other variables are for its health check.
        self.take("POSTGRES_PASSWORD POSTGRESQL_PASSWORD PGPASSWORD PGUSER PGDATABASE");

        let user = shell::word(user.as_deref().unwrap_or("postgres"));
        let database = shell::word(database.as_deref().unwrap_or("postgres"));
        let exports = format!(
            "export PGHOST={{ip}} PGUSER={user} PGDATABASE={database} POSTGRES_USER={user} \
             POSTGRES_DB={database}"
        );
        self.scripts(exports, "psql -qX -v ON_ERROR_STOP=1")
    }

    fn mysql(&mut self, store: Store) -> Vec<String> {
        let database = self.take("MARIADB_DATABASE MYSQL_DATABASE");
        let user = self.take("MARIADB_USER MYSQL_USER");
        let password = self.take("MARIADB_PASSWORD MYSQL_PASSWORD");
        let root_password = self.take("MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD");
        self.take("MARIADB_RANDOM_ROOT_PASSWORD MYSQL_RANDOM_ROOT_PASSWORD MARIADB_AUTO_UPGRADE");

        // MariaDB accepts any account.
        self.set_parameter("database", database.as_deref());
        if store == Store::Mysql {
            self.set_parameter("username", user.as_deref());
            self.set_parameter("password", password.as_deref());
            self.set_parameter("root_password", root_password.as_deref());
        }

        // That is the default of the images, but not of every build.
        self.flags.insert(0, Flag::new(&["--character-set-server=utf8mb4"]));
        self.pass_flags();

        let password = shell::word(&root_password.unwrap_or_default());
        let database = shell::word(database.as_deref().unwrap_or("test"));
        let program = if store == Store::Mysql { "mysql" } else { "mariadb" };
        let client =
            format!("{program} --no-defaults --default-character-set=utf8mb4 -u root {database}");
        self.scripts(format!("export MYSQL_HOST={{ip}} MYSQL_PWD={password}"), &client)
    }

    /// The commands that run the scripts of the first start, in the order of their names.
    fn scripts(&mut self, exports: String, client: &str) -> Vec<String> {
        let mut scripts = BTreeMap::new();
        for (target, source) in self.files.extract_if(.., |target, _| target.starts_with(SCRIPTS)) {
            if source.is_file() {
                scripts.insert(target, source);
            } else if let Ok(entries) = fs::read_dir(&source) {
                let entries = entries.flatten();
                scripts.extend(entries.map(|entry| (target.join(entry.file_name()), entry.path())));
            } else {
                let source = self.container.relative(&source);
                self.section.mark(format!("cannot read {source}; run its scripts in `init`"));
            }
        }

        let variables = self.container.environment.iter();
        let variables = Vec::from_iter(variables.map(|(name, value)| format!("{name}={value}")));
        let mut lines = Vec::new();
        for (target, source) in &scripts {
            let file = shell::word(&self.container.relative(source));
            lines.push(match target.extension().and_then(|extension| extension.to_str()) {
                Some("sql") => format!("{client} < {file}"),
                Some("gz") => format!("gzip -dc {file} | {client}"),
                Some("xz") => format!("xz -dc {file} | {client}"),
                Some("zst") => format!("zstd -dc {file} | {client}"),
                Some("sh") => format!("env {} bash -e {file}", shell::words(&variables)),
                _ => continue,
            });
        }

        if !lines.is_empty() {
            lines.insert(0, exports);
        }
        lines
    }

    fn redis(&mut self) {
        // The first argument may be a config file, whose lines are flags without the dashes.
        if let Some(path) = self.flags.first().map(|flag| &flag.0[0])
            && let Some(text) = self.container.read(path)
        {
            self.files.retain(|target, _| !Path::new(path).starts_with(target));
            let lines =
                text.lines().map(str::trim).filter(|line| line.starts_with(char::is_alphabetic));
            self.flags
                .splice(..1, lines.filter_map(|line| shlex::split(&format!("--{line}"))).map(Flag));
        }

        // Only Bitnami's image reads these variables, and has the append-only file by default.
        let is_bitnami = self.container.image.base.contains("bitnami");
        let password = self.take("REDIS_PASSWORD VALKEY_PASSWORD").filter(|_| is_bitnami);
        let has_log =
            self.take("REDIS_AOF_ENABLED").is_none_or(|value| value == "yes") && is_bitnami;
        let password = self.take_flag("requirepass").or(password);
        self.set_parameter("password", password.as_deref());

        // The shipped system syncs each write, which would hide the losses of this config.
        if self.take_flag("appendonly").map_or(has_log, |value| value == "yes") {
            let policy = self.take_flag("appendfsync");
            self.set_parameter("appendfsync", Some(policy.as_deref().unwrap_or("everysec")));
        } else {
            self.section
                .note("As in the container, a crash loses all writes since the last snapshot.");
            self.flags.push(Flag::new(&["--appendonly", "no"]));
            if self.flags.iter().all(|flag| flag.name() != "save") {
                self.flags.push(Flag::new(&["--save", "3600 1 300 100 60 10000"]));
            }
        }
        self.pass_flags();
    }

    fn etcd(&mut self) {
        let members = self.take_flag("initial-cluster").or(self.take("ETCD_INITIAL_CLUSTER"));
        self.set_members(members.map_or(1, |list| list.split(',').count()));
        self.take("ETCDCTL_API");
        self.pass_flags();
    }

    fn nats(&mut self) {
        self.section
            .note("It is a cluster of three, with JetStream. The name reaches the first node.");
        self.flags.retain(|flag| !is_among(flag.name(), "js jetstream sd m http_port n D V DV"));
    }

    fn zookeeper(&mut self) {
        let members = self.take("ZOO_SERVERS ZOOKEEPER_SERVERS");
        self.set_members(members.map_or(1, |list| {
            list.split([' ', ',', ';']).filter(|member| member.matches(':').count() > 1).count()
        }));

        for (parameter, variables, default) in [
            ("port", "ZOOKEEPER_CLIENT_PORT ZOO_PORT_NUMBER ZOO_PORT", 2181),
            ("tick_ms", "ZOOKEEPER_TICK_TIME ZOO_TICK_TIME", 2000),
        ] {
            let value = self.take(variables).and_then(|value| value.parse::<u32>().ok());
            self.section.set(&format!("parameters.{parameter}"), value.unwrap_or(default));
        }
    }

    fn set_members(&mut self, count: usize) {
        self.section.set("nodes", u32::try_from(count.max(1)).unwrap_or(u32::MAX));
        if count > 1 {
            let name = self.section.name.clone();
            self.section.mark(format!(
                "this table is the whole cluster, with the hosts {name}-1 to {name}-{count}; keep \
                 the table of only one member"
            ));
        }
    }

    fn mark_the_rest(self, row: &Row) {
        let names =
            self.variables.keys().map(String::as_str).chain(self.flags.iter().map(Flag::name));
        let managed: Vec<&str> = names.filter(|name| is_managed(name)).collect();
        if !managed.is_empty() {
            self.section.note(format!("Left to the shipped system: {}.", listed(managed)));
        }

        let matters = |name: &str, value: &str| !is_managed(name) && value != row.port;

        let variables = self.variables.iter().filter(|(name, value)| matters(name, value));
        // An environment file that the application shares has much that the server does not read.
        let is_of_server = |name: &&String| {
            let name = name.to_lowercase();
            name.starts_with(&row.system[..3])
                || name.starts_with("pg")
                || name.starts_with("mysql")
        };
        let mut rest: Vec<String> = variables
            .map(|(name, _)| name)
            .filter(is_of_server)
            .filter(|name| !name.ends_with("_URL"))
            .cloned()
            .collect();

        let flags = self.flags.iter().filter(|flag| matters(flag.name(), flag.value()));
        rest.extend(flags.map(|flag| flag.0.join(" ")));

        // Any other directory has the data, and each run starts without.
        let is_config = |target: &Path| target.starts_with("/etc") || target.extension().is_some();
        let files =
            self.files.iter().filter(|(target, source)| target != source && is_config(target));
        rest.extend(files.map(|(_, source)| self.container.relative(source)));

        if !rest.is_empty() {
            self.section.mark(format!(
                "not carried over: {}; set what matters as `parameters` of `splitbrain show {}`",
                listed(rest),
                row.system
            ));
        }
    }
}
