//! Our `docker-compose.yml` under Docker, with the commands of the README and of its guide.
//!
//! Goal: they work the first time and without a pause, and `down` leaves nothing behind.

use crate::program::{Ended, Site};
use crate::systems::{alone, offline_images};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const README: &str = include_str!("../../../../README.md");
const GUIDE: &str = include_str!("../../../../docs/store/compose.md");

/// Sets up a site like a clone after `offline-images.sh`, with its own name for the image.
const SET_UP: &str = r#"
chmod -R a+rX docker
echo "COMPOSE_PROJECT_NAME=readme-$$" >> .env
echo "KV_IMAGE=localhost/splitbrain/readme-$$" >> .env

# Debian 12 has only Compose 1.29, so .ci/install provides a current one.
if ! docker compose version; then
    mkdir -p .docker/cli-plugins
    ln -s /opt/compose/bin/docker-compose .docker/cli-plugins
fi"#;

/// A Compose project of its own, which is removed even if the test fails.
struct Project(Site);

impl Project {
    fn new() -> Self {
        let site = Site::new();
        site.install("kv");
        for file in ["docker-compose.yml", "Dockerfile", ".dockerignore", "docker"] {
            site.privileged_shell(&format!("cp -r {REPOSITORY}/{file} .")).assert(0, &[]);
        }

        offline_images(&site.path(""), &["--binary", "bin/kv"]);
        site.privileged_shell(&format!("set -e {SET_UP}")).assert(0, &[]);
        Self(site)
    }

    /// Runs commands, each of which must succeed.
    #[track_caller]
    fn run(&self, commands: &str) -> Ended {
        self.0.write("commands.sh", commands);
        let ended = self.0.privileged_shell("timeout 5m sh -e commands.sh");
        ended.assert(0, &[]);
        ended
    }

    /// Number of the project's objects that a command such as `docker volume ls` lists.
    fn count(&self, list: &str) -> usize {
        let filter = "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME";
        self.run(&format!(". ./.env; {list} --quiet --filter {filter}")).text.lines().count()
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        self.0.privileged_shell("docker compose down -v");
        // The build of another test may be using the same layers.
        self.0.privileged_shell(". ./.env; docker rmi --no-prune $KV_IMAGE");
    }
}

/// The commands in the first code block after a phrase.
fn block_after<'a>(page: &'a str, phrase: &str) -> &'a str {
    let (_, rest) = page.split_once(phrase).expect(phrase);
    let (_language, commands) = rest.split("```").nth(1).unwrap().split_once('\n').unwrap();
    commands
}

#[test]
#[ignore = "long, needs Compose"]
fn pasted_commands_work_and_down_removes_everything() {
    let project = Project::new();
    let _alone = alone();

    // The last command prints the value that it has read. curl succeeds whatever the status is.
    let first = project.run(&format!("exec 2>&1\n{}", block_after(README, "**A real cluster**")));
    assert!(first.text.trim_end().ends_with("hello"), "{}", first.text);

    project.run(block_after(GUIDE, "## Add a shard"));
    assert_eq!(project.count("docker ps"), 10, "ZooKeeper and nine nodes");

    // `down` must not depend on the setting that has started the third shard.
    project.run("THIRD_SHARD=0 docker compose down");
    assert_eq!(project.count("docker ps --all"), 0);
    assert_eq!(project.count("docker network ls"), 0);
    assert_eq!(project.count("docker volume ls"), 10);

    project.run("THIRD_SHARD=0 docker compose down -v");
    assert_eq!(project.count("docker volume ls"), 0);
}

#[test]
#[ignore = "nightly, needs Compose"]
fn the_cluster_runs_on_etcd_and_kv_works_on_the_host() {
    let project = Project::new();
    offline_images(&project.0.path(""), &["--only", "etcd"]);
    let _alone = alone();

    project.run(block_after(GUIDE, "## Use etcd"));
    assert_eq!(project.count("docker ps"), 7, "etcd and six nodes");

    let ended = project.run(
        "bin/kv set greeting hello --node 127.0.0.1:7002; bin/kv info --node 127.0.0.1:7002
         bin/kv get greeting --node 127.0.0.1:7005",
    );
    assert!(ended.text.trim_end().ends_with("hello"), "{}", ended.text);
    assert_eq!(ended.text.matches(" ok ").count(), 6, "{}", ended.text);
}
