//! The checked contents of a node's files with certificates, keys and tokens.
//!
//! Each file is accepted or refused on its own, so a bad certificate does not delay the removal of
//! a token. Only the certificate and its key change together.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use kv_core::NodeId;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Certificate, ClientTlsConfig};

use super::SecurityFiles;
use super::certificates::{Certificates, Identity, check_time, node_of, node_uri};
use super::tls::{Server, Verifier};
use super::tokens::Tokens;

/// The contents of the files that are configured.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) identity: Option<Identity>,
    pub(super) peer_ca: Option<Certificates>,
    pub(super) client_ca: Option<Certificates>,
    pub(super) client_tokens: Option<Tokens>,
    pub(super) operator_tokens: Option<Tokens>,
    pub(super) peer_tokens: Option<Tokens>,
}

impl Contents {
    /// Reads the files of a node that starts. All must be good.
    pub(super) fn read(
        files: &SecurityFiles,
        node: NodeId,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Self> {
        let mut contents = Self::default();
        let errors = contents.update(files, node, warnings);
        errors.into_iter().next().map_or(Ok(contents), Err)
    }

    /// Reads the files again. Keeps the old content of each bad file, and returns their errors.
    pub(super) fn update(
        &mut self,
        files: &SecurityFiles,
        node: NodeId,
        warnings: &mut Vec<String>,
    ) -> Vec<anyhow::Error> {
        let SecurityFiles { tls, auth } = files;
        let working = self.trusts_itself().then(|| (self.peer_ca.clone(), self.identity.clone()));

        let mut results = vec![
            update_tokens(&mut self.client_tokens, auth.client_tokens_file.as_deref(), warnings),
            update_tokens(
                &mut self.operator_tokens,
                auth.operator_tokens_file.as_deref(),
                warnings,
            ),
            update_tokens(&mut self.peer_tokens, auth.peer_token_file.as_deref(), warnings),
            update_ca(&mut self.peer_ca, tls.peer_ca.as_deref()),
            update_ca(&mut self.client_ca, tls.client_ca.as_deref()),
        ];

        // The identity comes last, since a new certificate may need the new CA.
        if let (Some(cert), Some(key)) = (&tls.cert, &tls.key) {
            results.push(self.update_identity(cert, key, node, warnings));
        }

        // A CA file without the issuer of the node's own certificate would isolate the node.
        if let (Some(working), Some(path)) = (working, &tls.peer_ca)
            && !self.trusts_itself()
        {
            (self.peer_ca, self.identity) = working;
            results.push(Err(anyhow::anyhow!(
                "no CA in {} has issued this node's certificate; keep the old CA in the file until \
                 all nodes have new certificates",
                path.display()
            )));
        }

        results.into_iter().filter_map(Result::err).collect()
    }

    /// Whether nodes with these CAs would accept this node's certificate.
    fn trusts_itself(&self) -> bool {
        let Some(identity) = &self.identity else { return false };
        let chain = &identity.certificates.list;
        Verifier::new(&self.peer_ca).is_ok_and(|peers| peers.verify(&chain[0], &chain[1..]).is_ok())
    }

    fn update_identity(
        &mut self,
        cert: &Path,
        key: &Path,
        node: NodeId,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let new = Identity::read(cert, key, warnings)?;
        if self.identity.as_ref() == Some(&new) {
            return Ok(());
        }
        new.check(cert, key)?;

        let file = cert.display();
        let named = node_of(&new.certificates.list[0]);
        if self.peer_ca.is_some() && named != Some(node) {
            bail!(
                "the certificate in {file} names {}, so the other nodes would refuse node {}; it \
                 needs the alternative name URI:{}",
                named.map_or("no node".to_owned(), |named| format!("node {}", named.0)),
                node.0,
                node_uri(node)
            );
        }

        // A certificate that works is not replaced by one that would isolate the node.
        let peers = Verifier::new(&self.peer_ca)?;
        let verify = |identity: &Identity| {
            let chain = &identity.certificates.list;
            peers.verify(&chain[0], &chain[1..])
        };
        if self.identity.as_ref().is_some_and(|old| verify(old).is_ok()) {
            verify(&new).with_context(|| {
                format!("the other nodes would refuse the certificate in {file}")
            })?;
        }

        self.identity = Some(new);
        Ok(())
    }

    /// TLS of incoming connections. Without a certificate of its own, the node does not use TLS.
    pub(super) fn server(&self) -> anyhow::Result<Option<Server>> {
        let Some(identity) = &self.identity else { return Ok(None) };
        Server::new(identity, self.peer_ca.as_ref(), self.client_ca.as_ref()).map(Some)
    }

    /// TLS of connections to the other nodes.
    pub(super) fn client(&self) -> Option<ClientTlsConfig> {
        let identity = self.identity.as_ref()?.for_client();
        let ca = self.peer_ca.as_ref().map(|ca| Certificate::from_pem(&ca.pem));
        Some(ClientTlsConfig::new().identity(identity).ca_certificates(ca))
    }

    /// The token that the node sends to the other nodes.
    pub(super) fn peer_token(&self) -> Option<MetadataValue<Ascii>> {
        self.peer_tokens.as_ref().map(Tokens::bearer)
    }
}

fn update_tokens(
    tokens: &mut Option<Tokens>,
    path: Option<&Path>,
    warnings: &mut Vec<String>,
) -> anyhow::Result<()> {
    let (Some(path), Some(new)) = (path, Tokens::read(path, warnings)?) else { return Ok(()) };
    ensure!(
        tokens.as_ref().is_none_or(|old| !new.is_truncated(old)),
        "{} ends in the middle of a token; write it again",
        path.display()
    );

    *tokens = Some(new);
    Ok(())
}

fn update_ca(ca: &mut Option<Certificates>, path: Option<&Path>) -> anyhow::Result<()> {
    let Some(path) = path else { return Ok(()) };
    let new = Certificates::read(path)?;
    if ca.as_ref() == Some(&new) {
        return Ok(());
    }
    Verifier::new([&new])
        .with_context(|| format!("cannot use the certificate in {}", path.display()))?;

    // A replacement needs one valid certificate. Bundles often keep expired ones.
    if ca.is_some() {
        let checks = new.list.iter().map(|certificate| check_time(certificate, path));
        checks.reduce(Result::or).transpose()?;
    }

    *ca = Some(new);
    Ok(())
}
