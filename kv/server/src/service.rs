//! Address of a coordination service, path of the cluster in it, and this node's user there. They
//! are checked when they are read.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context as _, bail};
use kv::coordination::kind::Login;

use crate::net::is_address;
use crate::security::read_file;

/// Name that ZooKeeper reserves for itself.
const RESERVED: &str = "zookeeper";

/// `HOST:PORT[,HOST:PORT...][/CHROOT]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAddress {
    servers: String,
    /// With a leading slash.
    chroot: Option<String>,
}

impl ServiceAddress {
    /// `HOST:PORT` of each server.
    pub fn servers(&self) -> impl Iterator<Item = &str> {
        self.servers.split(',')
    }

    /// Path of the cluster, if it is not the root.
    #[must_use]
    pub fn chroot(&self) -> Option<&str> {
        self.chroot.as_deref()
    }
}

impl FromStr for ServiceAddress {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (servers, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        if let Some(wrong) = servers.split(',').find(|server| !is_address(server)) {
            bail!(
                "`{wrong}` is not HOST:PORT; expected HOST:PORT[,HOST:PORT...][/CHROOT], such as zk1:2181,zk2:2181,zk3:2181/splitbrain"
            );
        }

        let chroot = match path {
            "" | "/" => None,
            path if is_chroot(path) => Some(path.to_owned()),
            path => bail!(
                "`{path}` is not a valid chroot; expected an absolute path outside /{RESERVED}, \
                 such as /splitbrain or /stores/blue"
            ),
        };

        let servers = servers.to_owned();
        Ok(Self { servers, chroot })
    }
}

fn is_chroot(path: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    let names: Vec<&str> = path.split('/').skip(1).collect();
    let is_name = |name: &&str| !["", ".", ".."].contains(name) && name.chars().all(is_plain);
    names.iter().all(is_name) && names.first() != Some(&RESERVED)
}

impl fmt::Display for ServiceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.servers)?;
        f.write_str(self.chroot.as_deref().unwrap_or_default())
    }
}

/// Reads `USER:PASSWORD` from the only line of a file.
///
/// # Errors
/// If the file cannot be read or has another form. The error never contains what the file holds.
pub fn read_login(path: &Path) -> anyhow::Result<Login> {
    parse_login(&read_file(path)?).with_context(|| {
        let file = path.display();
        format!("{file} has no user of the coordination service; expected one line, USER:PASSWORD")
    })
}

fn parse_login(text: &str) -> Option<Login> {
    let mut lines = text.lines().filter(|line| !line.is_empty());
    let (user, password) = lines.next()?.split_once(':')?;
    let is_valid = !user.is_empty() && !password.is_empty() && lines.next().is_none();
    is_valid.then(|| Login { user: user.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_servers_and_perhaps_a_chroot() {
        for (text, chroot) in [
            ("127.0.0.1:2181", None),
            ("zk-1.lan:2181,zk_2:2182,[::1]:2183", None),
            ("a:1,b:2/splitbrain", Some("/splitbrain")),
            ("a:1/stores/blue", Some("/stores/blue")),
        ] {
            let address: ServiceAddress = text.parse().unwrap();
            assert_eq!(address.chroot(), chroot);
            assert_eq!(address.to_string(), text);
        }

        let address = |text: &str| text.parse::<ServiceAddress>().unwrap();
        assert_eq!(address("a:1/"), address("a:1"));
    }

    #[test]
    fn invalid_address_is_named_in_the_error() {
        for bad in [
            "",
            "zk",
            "zk:0",
            "zk:65536",
            ":2181",
            "a:1,",
            "a:1,,b:2",
            "a:1 ",
            "http://a:1",
            "[]:1",
        ] {
            let refused = bad.parse::<ServiceAddress>().unwrap_err().to_string();
            assert!(refused.contains("is not HOST:PORT"), "{bad}: {refused}");
        }

        for bad in
            ["a:1//", "a:1/x/", "a:1/x//y", "a:1/..", "a:1/x y", "a:1/zookeeper/x", "a:1/x,b:2"]
        {
            let refused = bad.parse::<ServiceAddress>().unwrap_err().to_string();
            assert!(refused.contains("is not a valid chroot"), "{bad}: {refused}");
        }
    }

    #[test]
    fn an_identity_is_one_line_and_is_never_printed() {
        let identity = parse_login("kv:se:cret\n").unwrap();
        assert_eq!((&*identity.user, &*identity.password), ("kv", "se:cret"));
        assert!(!format!("{identity:?}").contains("cret"));
        for bad in ["", "kv", "kv:", ":secret", "kv:a\nkv:b"] {
            assert!(parse_login(bad).is_none(), "{bad}");
        }
    }
}
