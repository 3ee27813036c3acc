//! `kv certs`: test certificates for TLS: a CA for nodes, a CA for clients, and the certificates
//! that they issue.
//!
//! There are two CAs, so that a client's certificate is never accepted as that of a node. The
//! private keys of the CAs are stored beside the certificates. That is acceptable for a test
//! cluster only.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::security::{OPERATOR_URI, node_uri};
use anyhow::{Context as _, bail};
use clap::Args;
use kv_core::NodeId;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use time::{Duration, OffsetDateTime};

use super::{Exit, print};

/// Create TLS certificates for a test cluster: two CAs, nodes, a client and an operator.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv certs --out ./certs
  kv certs --out ./certs --node node-1.lan,10.0.0.1 --node node-2.lan --node node-3.lan

Then, in each node's kv.toml:

  [tls]
  cert = \"certs/node-1.pem\"
  key = \"certs/node-1.key\"
  peer_ca = \"certs/peer-ca.pem\"
  client_ca = \"certs/client-ca.pem\"

and as a client:

  kv get greeting --tls-ca certs/peer-ca.pem --tls-cert certs/client.pem --tls-key certs/client.key")]
pub(super) struct Certs {
    /// Write the files to this directory, creating it if needed; existing files are never
    /// overwritten.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Create a node certificate for these host names and IP addresses, plus localhost; repeat for
    /// each node, starting with node 1.
    #[arg(long = "node", value_name = "HOST,..", default_value = "localhost")]
    nodes: Vec<String>,
    /// Make the certificates valid for this many days.
    #[arg(long, value_name = "NUMBER", default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..))]
    days: u16,
}

/// A certificate or a key to write.
struct File {
    name: String,
    content: String,
    is_secret: bool,
}

impl File {
    /// The files `NAME.pem` and `NAME.key`.
    fn pair(name: &str, certificate: &Certificate, key: &KeyPair) -> [Self; 2] {
        [
            Self { name: format!("{name}.pem"), content: certificate.pem(), is_secret: false },
            Self { name: format!("{name}.key"), content: key.serialize_pem(), is_secret: true },
        ]
    }

    fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let path = dir.join(&self.name);
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(if self.is_secret { 0o600 } else { 0o644 })
            .open(&path)
            .and_then(|mut file| file.write_all(self.content.as_bytes()))
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

impl Certs {
    pub(super) fn run(self) -> anyhow::Result<Exit> {
        let files = self.files().context("cannot create the certificates")?;
        let out = self.out.display();
        std::fs::create_dir_all(&self.out).with_context(|| format!("cannot create {out}"))?;

        // All names are checked before the first file is written, so that no directory gets a part
        // of the files.
        if let Some(File { name, .. }) =
            files.iter().find(|file| self.out.join(&file.name).exists())
        {
            bail!(
                "{out} already has a file {name}, which is not overwritten; choose another \
                 directory"
            );
        }

        for file in &files {
            file.write(&self.out)?;
        }
        let names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
        print(&format!("created in {out}: {}", names.join(" ")));
        Ok(Exit::Done)
    }

    fn files(&self) -> anyhow::Result<Vec<File>> {
        let mut files = Vec::new();
        let peers = self.authority("peer-ca", &mut files)?;
        let clients = self.authority("client-ca", &mut files)?;

        for (number, hosts) in (1..).zip(&self.nodes) {
            let name = format!("node-{number}");
            let mut params = self.params(&name);
            params.subject_alt_names = node_names(NodeId(number), hosts)?;
            params.extended_key_usages =
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            issue(&name, &params, &peers, &mut files)?;
        }

        let mut params = self.params("client");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        issue("client", &params, &clients, &mut files)?;

        // The nodes' CA issues the operator's certificate: the clients' CA cannot grant that role.
        let mut params = self.params("operator");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.subject_alt_names = vec![SanType::URI(OPERATOR_URI.try_into()?)];
        issue("operator", &params, &peers, &mut files)?;
        Ok(files)
    }

    fn params(&self, name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);

        let now = OffsetDateTime::now_utc();
        params.not_before = now - Duration::HOUR; // Clocks differ a little.
        params.not_after = now + Duration::days(i64::from(self.days));
        params.use_authority_key_identifier_extension = true;
        params
    }

    fn authority(
        &self,
        name: &str,
        files: &mut Vec<File>,
    ) -> anyhow::Result<Issuer<'static, KeyPair>> {
        let mut params = self.params(&format!("kv {name}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        files.extend(File::pair(name, &certificate, &key));
        Ok(Issuer::new(params, key))
    }
}

fn issue(
    name: &str,
    params: &CertificateParams,
    issuer: &Issuer<'static, KeyPair>,
    files: &mut Vec<File>,
) -> anyhow::Result<()> {
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, issuer)?;
    files.extend(File::pair(name, &certificate, &key));
    Ok(())
}

/// Alternative names of a node's certificate: its URI, and its host names and addresses.
fn node_names(node: NodeId, hosts: &str) -> anyhow::Result<Vec<SanType>> {
    let mut names = vec![
        SanType::URI(node_uri(node).try_into()?),
        SanType::IpAddress(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        SanType::IpAddress(IpAddr::V6(Ipv6Addr::LOCALHOST)),
    ];

    for host in hosts.split(',').chain(["localhost"]) {
        let is_name = !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
        let name = match host.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) if is_name => SanType::DnsName(host.try_into()?),
            Err(_) => bail!("`{host}` is neither a host name nor an IP address; change --node"),
        };

        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(names)
}
