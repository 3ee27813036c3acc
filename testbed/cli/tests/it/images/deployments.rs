//! Whole deployments run from their Compose files, and repeat.

use super::{IMAGES, site};
use crate::program::Site;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// A site with copies of some files, and with the images that they name.
fn deployment(files: &str, images: &[&str]) -> Site {
    let site = site(images);
    site.write(".dockerignore", "bin\nruns\n.cache");
    site.privileged_shell(&format!("cp -r {files} . && chmod -R a+rX .")).assert(0, &[]);
    site
}

/// Checks that a system comes back after all its machines have lost power, and that seeds repeat.
fn survives_and_repeats(site: &Site, database: &str, flags: &str) {
    let loss = |target| format!("[[fault]]\nat = '1s'\npower_loss = '{target}'\nfor = '1s'\n");
    let scenario = format!("name = 'loss'\nold_disks = true\n{}{}", loss("all"), loss(database));
    site.write("loss.toml", &scenario);

    site.line(&format!("run loss.toml --seed 1 {flags}")).assert(0, &[]);
    site.line(&format!("repeats --runs 2 {flags}")).assert(0, &[]);
}

/// `shop.rs` finds all four bugs, without images.
#[test]
#[ignore = "nightly, needs images"]
fn shop_fails_only_with_a_bug() {
    let site = deployment(&format!("{REPOSITORY}/examples/shop/*"), &["postgres", "redis"]);
    let offline = "sed -i 's|^FROM.*|FROM splitbrain-test/large|; /^RUN pip/d' Dockerfile";
    site.privileged_shell(offline).assert(0, &[]);

    let soak = |bug: &str| {
        let images = "POSTGRES_IMAGE=splitbrain-test/postgres\nREDIS_IMAGE=splitbrain-test/redis";
        site.write(".env", &format!("{images}\nBUG={bug}"));
        site.line("soak -s compose.yaml --fail-fast --seed 1 --runs 40 --shrink 0")
    };
    soak("outbox").assert(1, &["(workload set)"]);
    site.shell("rm -r runs").assert(0, &[]);

    soak("none").assert(0, &[]);
    survives_and_repeats(&site, "db", "-s compose.yaml -w set");
}

#[test]
#[ignore = "nightly, needs images"]
fn django_with_celery_behind_nginx() {
    let site = deployment(&format!("{IMAGES}/django/*"), &["nginx", "postgres", "redis"]);
    survives_and_repeats(&site, "db", "-s compose.yaml");
    survives_and_repeats(&site, "db", "-s compose.yaml -- python3 -m pytest tests");
}

#[test]
#[ignore = "nightly, needs images and micromamba"]
fn gitea_on_postgres() {
    let site = deployment(&format!("{IMAGES}/gitea/*"), &["gitea", "postgres"]);
    survives_and_repeats(&site, "db", "-s compose.yaml");
}

#[test]
#[ignore = "nightly, needs images"]
fn our_own_cluster() {
    let files = ["docker-compose.yml", "Dockerfile", ".dockerignore", "docker"];
    let site = deployment(&files.map(|file| format!("{REPOSITORY}/{file}")).join(" "), &[]);
    site.install("kv");
    site.privileged_shell("docker/offline-images.sh --binary bin/kv").assert(0, &[]);

    site.write(
        "test.sh",
        "curl --fail --max-time 9 --request PUT --data $$ http://127.0.0.1:8001/kv/greeting &&
         curl --fail --max-time 9 http://127.0.0.1:8005/kv/greeting | grep $$",
    );
    survives_and_repeats(&site, "zookeeper", "-s docker-compose.yml -- sh test.sh");
}
