//! The restrictions of Linux that can stop a run, and how to lift each one.
//!
//! The kernel answers most of them with the same `EPERM`, and one can hide another. So after a
//! failure, this module names every restriction that is in force and could have caused it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::PathBuf;

use serde::Serialize;

use super::probe::{Feature, Status};

/// The file that keeps settings across reboots. It sorts after those of the distribution.
const SYSCTL_FILE: &str = "/etc/sysctl.d/99-splitbrain.conf";

/// The oldest Linux that has all system calls of the tracer, and of the roots of machines.
const KERNEL_MIN: [u32; 2] = [5, 12];

/// One change to the machine.
#[derive(Debug, Serialize)]
pub(super) struct Remedy {
    /// What is wrong, and what to do.
    pub(super) advice: String,
    pub(super) commands: Vec<String>,
}

impl Remedy {
    fn new(advice: impl Into<String>) -> Self {
        Self { advice: advice.into(), commands: Vec::new() }
    }

    fn run(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }
}

/// The machine whose settings are read.
pub(super) struct Machine {
    /// The directory that has its `proc` and `dev`.
    root: PathBuf,
    os: &'static str,
    architecture: &'static str,
    is_root: bool,
}

impl Machine {
    pub(super) fn this() -> Self {
        Self {
            root: "/".into(),
            os: std::env::consts::OS,
            architecture: std::env::consts::ARCH,
            is_root: nix::unistd::geteuid().is_root(),
        }
    }

    /// The remedies for the features that have failed.
    pub(super) fn remedies(&self, status: impl Fn(Feature) -> Status) -> Vec<Remedy> {
        let fails = |feature| status(feature) == Status::No;
        if self.os != "linux" {
            return vec![Remedy::new(
                "Network faults need Linux, and virtual time needs Linux on x86-64. Use a virtual \
                 machine, or the image that docs/testbed/install.md describes.",
            )];
        }
        if fs::read(self.root.join("proc/self/uid_map")).is_ok_and(|map| map.is_empty()) {
            return vec![Remedy::new(
                "This process is in a user namespace that maps no user. Leave it, or create it with \
                 `unshare --map-current-user`.",
            )];
        }
        if fails(Feature::RealTime) {
            // No permission is to blame for that, and its error has the remedy.
            return Vec::new();
        }

        // Either feature proves that namespaces are allowed.
        let lacks_namespaces = fails(Feature::VirtualTime) && fails(Feature::NetworkFaults);
        let lacks_ptrace = fails(Feature::VirtualNodes) && self.architecture == "x86_64";

        let mut remedies = Vec::new();
        let mut docker_options = Vec::new();
        if lacks_namespaces {
            remedies.extend(self.for_namespaces());
        }
        if fails(Feature::VirtualNodes) {
            remedies.extend(self.for_tracing());
        }
        if lacks_namespaces || lacks_ptrace {
            remedies.extend(self.for_confinement(&mut docker_options));
        }
        let explains_virtual_time = !remedies.is_empty() || !docker_options.is_empty();

        if fails(Feature::NetworkFaults) {
            remedies.extend(self.for_tun(&mut docker_options));
        }
        if !docker_options.is_empty() {
            let remedy = Remedy::new("This container lacks permissions. Add to its options:");
            remedies.push(remedy.run(format!("docker run {} ...", docker_options.join(" "))));
        }

        if (fails(Feature::VirtualTime) && !explains_virtual_time)
            || (fails(Feature::NetworkFaults) && remedies.is_empty())
        {
            remedies.push(Remedy::new(
                "No setting of the kernel explains every failure. Unless its line above has a \
                 remedy, look for limits of a container's host, SELinux, a chroot, gVisor or an \
                 emulated processor; see docs/testbed/troubleshooting.md.",
            ));
        }
        remedies
    }

    fn for_namespaces(&self) -> Vec<Remedy> {
        let mut remedies = Vec::new();

        let name = "kernel.apparmor_restrict_unprivileged_userns";
        if self.sysctl(name) == "1" {
            let problem = "AppArmor restricts user namespaces, as is the default on Ubuntu 24.04";
            remedies.push(self.set(problem, name, 0));
        }

        let name = "kernel.unprivileged_userns_clone";
        if self.sysctl(name) == "0" {
            remedies.push(self.set("Only root may create user namespaces", name, 1));
        }

        for kind in ["user", "mnt", "pid", "net", "ipc", "uts"] {
            let name = format!("user.max_{kind}_namespaces");
            if self.sysctl(&name) == "0" {
                let problem = format!("The limit of {kind} namespaces is 0");
                remedies.push(self.set(&problem, &name, 15_000));
            }
        }
        remedies
    }

    fn for_tracing(&self) -> Vec<Remedy> {
        if self.architecture != "x86_64" {
            return vec![Remedy::new(format!(
                "Virtual time needs an x86-64 processor, and this one is {}. Emulating a container \
                 does not help. Use another machine, or pass --backend real.",
                self.architecture
            ))];
        }

        let mut remedies = Vec::new();
        let release = self.sysctl("kernel.osrelease");
        let version: Vec<u32> = release.split('.').map_while(|part| part.parse().ok()).collect();
        if version.first_chunk().is_some_and(|version| *version < KERNEL_MIN) {
            let [major, minor] = KERNEL_MIN;
            remedies.push(Remedy::new(format!(
                "Virtual time needs Linux {major}.{minor}, and this is {release}. Upgrade it."
            )));
        }

        // The scope 1 lets a process trace its own descendants, which is all that a run does.
        let name = "kernel.yama.ptrace_scope";
        match &*self.sysctl(name) {
            "2" => remedies.push(self.set("Yama allows ptrace only for root", name, 1)),
            "3" => {
                let advice = self.once("Yama forbids ptrace until the next boot");
                let reboot = format!("{}reboot", self.sudo());
                remedies.push(Remedy::new(advice).run(self.persist(name, 1)).run(reboot));
            }
            _ => {}
        }

        if self.has_status("TracerPid") {
            remedies.push(Remedy::new(
                "A process can have only one tracer. Run Splitbrain without strace or a debugger.",
            ));
        }
        remedies
    }

    /// Seccomp and AppArmor, which can forbid both namespaces and ptrace.
    fn for_confinement(&self, docker_options: &mut Vec<&str>) -> Vec<Remedy> {
        let has_filter = self.has_status("Seccomp");
        let label = self.read("proc/self/attr/current");
        let profile = label.strip_suffix(" (enforce)");

        if self.is_container() {
            docker_options.extend(has_filter.then_some("--security-opt seccomp=unconfined"));
            docker_options.extend(profile.map(|_| "--security-opt apparmor=unconfined"));
            return Vec::new();
        }

        let mut remedies = Vec::new();
        if has_filter {
            remedies.push(Remedy::new(
                "A seccomp filter restricts this process. Run Splitbrain outside its sandbox. In a \
                 systemd unit, remove SystemCallFilter= and RestrictNamespaces=.",
            ));
        }
        if let Some(profile) = profile {
            remedies.push(Remedy::new(format!(
                "The AppArmor profile {profile} confines this process. Start Splitbrain from an \
                 unconfined shell."
            )));
        }
        remedies
    }

    fn for_tun(&self, docker_options: &mut Vec<&str>) -> Option<Remedy> {
        let device = self.root.join("dev/net/tun");
        let error = File::options().read(true).write(true).open(device).err()?;
        let sudo = self.sudo();

        // The mode of the file gives EACCES, and the device rules of a container give EPERM.
        if error.raw_os_error() == Some(nix::libc::EACCES) {
            let advice = self.once("This user may not open /dev/net/tun");
            return Some(Remedy::new(advice).run(format!("{sudo}chmod 666 /dev/net/tun")));
        }
        if self.is_container()
            && matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied)
        {
            docker_options.push("--device /dev/net/tun");
            return None;
        }

        let remedy = Remedy::new(self.once("The TUN driver is unavailable"))
            .run(format!("{sudo}modprobe tun"))
            .run(format!("echo tun | {sudo}tee /etc/modules-load.d/splitbrain.conf"));
        Some(remedy)
    }

    /// The remedy that changes a sysctl, now and after each boot.
    fn set(&self, problem: &str, name: &str, value: u32) -> Remedy {
        Remedy::new(self.once(problem))
            .run(format!("{}sysctl -w {name}={value}", self.sudo()))
            .run(self.persist(name, value))
    }

    fn persist(&self, name: &str, value: u32) -> String {
        format!("echo {name}={value} | {}tee -a {SYSCTL_FILE}", self.sudo())
    }

    fn once(&self, problem: &str) -> String {
        let place = if self.is_container() { ", on the host of this container" } else { "" };
        format!("{problem}. Run once{place}:")
    }

    /// The prefix of a command for the host, where the root of a container is an ordinary user.
    fn sudo(&self) -> &'static str {
        if self.is_root && !self.is_container() { "" } else { "sudo " }
    }

    fn is_container(&self) -> bool {
        let marks = [".dockerenv", "run/.containerenv", "dev/termination-log"];
        marks.iter().any(|mark| self.root.join(mark).exists())
    }

    /// Whether a field of `/proc/self/status` has a value other than 0.
    fn has_status(&self, field: &str) -> bool {
        let status = self.read("proc/self/status");
        let mut fields = status.lines().filter_map(|line| line.split_once(':'));
        fields.any(|(name, value)| name == field && value.trim() != "0")
    }

    fn sysctl(&self, name: &str) -> String {
        self.read(&format!("proc/sys/{}", name.replace('.', "/")))
    }

    /// The text of a file. It is empty if this kernel lacks the file.
    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.root.join(path)).unwrap_or_default().trim().to_owned()
    }
}

/// The settings that a test cannot change. `tests/it/doctor.rs` has those that it can.
#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &[Feature] = &[Feature::NetworkFaults, Feature::VirtualNodes, Feature::VirtualTime];
    const UBUNTU: (&str, &str) = ("proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1\n");
    const TUN: (&str, &str) = ("dev/net/tun", "");
    const DOCKER: [(&str, &str); 3] = [
        (".dockerenv", ""),
        ("proc/self/status", "TracerPid:\t0\nSeccomp:\t2\n"),
        ("proc/self/attr/current", "docker-default (enforce)\n"),
    ];

    fn remedies(cpu: &'static str, files: &[(&str, &str)], failed: &[Feature]) -> Vec<Remedy> {
        let dir = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        let machine =
            Machine { root: dir.path().into(), os: "linux", architecture: cpu, is_root: false };
        machine.remedies(|feature| if failed.contains(&feature) { Status::No } else { Status::Ok })
    }

    #[test]
    fn each_setting_has_one_remedy_and_only_after_a_failure() {
        for (file, wanted) in [
            (UBUNTU, "sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0"),
            (("proc/sys/kernel/unprivileged_userns_clone", "0\n"), "userns_clone=1 | sudo tee"),
            (("proc/sys/kernel/yama/ptrace_scope", "2\n"), "-w kernel.yama.ptrace_scope=1"),
            (("proc/sys/kernel/yama/ptrace_scope", "3\n"), "sudo reboot"),
            (("proc/sys/kernel/yama/ptrace_scope", "1\n"), "No setting"),
            (("proc/sys/kernel/osrelease", "5.4.0-42-generic\n"), "needs Linux 5.12"),
            (("proc/sys/kernel/osrelease", "5.15.0-8-generic\n"), "No setting"),
        ] {
            let found = remedies("x86_64", &[file, TUN], ALL);
            assert!(found.len() == 1 && format!("{found:?}").contains(wanted), "{found:?}");
            assert!(remedies("x86_64", &[file, TUN], &[]).is_empty());
        }
    }

    #[test]
    fn container_on_ubuntu_gets_all_remedies_at_once() {
        let found = remedies("x86_64", &[&DOCKER[..], &[UBUNTU]].concat(), ALL);
        assert!(found[0].advice.contains("on the host"), "{found:?}");
        for option in ["seccomp=unconfined", "apparmor=unconfined", "--device /dev/net/tun"] {
            assert!(found[1].commands[0].contains(option), "{found:?}");
        }
    }

    #[test]
    fn harmless_confinement_is_not_blamed() {
        let found = remedies("x86_64", &DOCKER, &[Feature::NetworkFaults]);
        assert_eq!(found[0].commands, ["docker run --device /dev/net/tun ..."]);

        let found = remedies("aarch64", &DOCKER, &[Feature::VirtualNodes, Feature::VirtualTime]);
        assert!(found.len() == 1 && found[0].advice.contains("--backend real"), "{found:?}");
    }
}
